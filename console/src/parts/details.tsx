/** Keeps long messages and tool output out of table cells until the user asks for them. */

import { ExpandableSection } from "@patternfly/react-core";
import { withCode } from "./code";

/** The most characters that a cell shows without an expander. */
const BRIEF = 160;

/** Lines behind an expander. Renders nothing if all are empty. */
export function Details({ lines }: { lines: (string | false | null | undefined)[] }) {
  const text = lines.filter(Boolean).join("\n");
  if (!text) return null;
  return (
    <ExpandableSection toggleText="Details">
      <div className="details">{withCode(text)}</div>
    </ExpandableSection>
  );
}

/** A short text in full. Of a long text, only the beginning, with the whole text behind an expander. */
export function Brief({ text }: { text: string }) {
  const [first = ""] = text.split("\n");
  const start = first.length > BRIEF ? first.slice(0, BRIEF).replace(/\s+\S*$/, "") : first;
  if (start === text.trimEnd()) return withCode(text);
  return (
    <>
      {start}…<Details lines={[text]} />
    </>
  );
}
