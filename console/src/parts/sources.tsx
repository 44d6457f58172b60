/** Where the bytes of content came from. */

import { List, ListItem } from "@patternfly/react-core";
import type { Schemas } from "../api/client";
import { bytes } from "./words";

type Figures = Schemas["BranchFigures"];

/** What was spared the link stands first. */
const SOURCES = [
  { of: "from_cache", title: "Local cache", color: "#4394e5", near: true },
  { of: "from_peers", title: "Peers", color: "#37a3a3", near: true },
  { of: "from_hosted_cache", title: "Hosted cache", color: "#876fd4", near: true },
  { of: "from_server", title: "Content server", color: "#f5921b", near: false },
  { of: "not_shared", title: "Content server (not cacheable)", color: "#a3a3a3", near: false },
] as const;

const sum = (figures: Figures, sources: readonly { of: keyof Figures }[]) =>
  sources.reduce((sum, { of }) => sum + figures[of], 0);

/** Bytes of content in all, and those of them that did not come over the link. */
export const cameOf = (figures: Figures) => ({
  all: sum(figures, SOURCES),
  near: sum(
    figures,
    SOURCES.filter((source) => source.near),
  ),
});

/** A bar whose parts are the sources, with the bytes of each below it; `all` also names those that gave nothing. */
export function Sources({ figures, all = false }: { figures: Figures; all?: boolean }) {
  const gave = SOURCES.filter(({ of }) => figures[of] > 0);
  const named = all ? SOURCES : gave;
  return (
    <>
      {/* The list says the same in words. */}
      <div className="sources" aria-hidden="true">
        {gave.map(({ of, color }) => (
          <span key={of} style={{ flexGrow: figures[of], background: color }} />
        ))}
      </div>
      <List isPlain aria-label="Bytes by source" className={all ? "legend" : undefined}>
        {named.map(({ of, title, color }) => (
          <ListItem key={of} className="whole">
            <span className="mark" style={{ background: color }} aria-hidden="true" />
            {`${title}: ${bytes(figures[of])}`}
          </ListItem>
        ))}
        {named.length === 0 && <ListItem>No data</ListItem>}
      </List>
    </>
  );
}
