/** Events: how much they matter, what happened, why, and what to do. */

import { ExpandableSection, Label } from "@patternfly/react-core";
import type { Schemas } from "../api/client";
import { withCode } from "./code";
import { Brief } from "./details";
import { Diff } from "./diff";
import { labelOf } from "./labels";
import { moment } from "./words";

const COLORS = { info: "blue", warning: "orange", error: "red", critical: "red" } as const;

export function Weight({ severity }: { severity: Schemas["Severity"] }) {
  return <Label color={COLORS[severity]}>{labelOf(severity)}</Label>;
}

type Told = Pick<Schemas["Event"], "message" | "cause" | "next_step" | "difference">;

export function Happened({ event }: { event: Told }) {
  return (
    <>
      <Brief text={event.message} />
      {event.cause && (
        <div>
          Cause: <Brief text={event.cause} />
        </div>
      )}
      {event.next_step && <div>What to do: {withCode(event.next_step)}</div>}
      {event.difference && (
        <ExpandableSection toggleText="Show changes">
          <Diff text={event.difference} />
        </ExpandableSection>
      )}
    </>
  );
}

/** The API names a revision of the settings "generation N". */
const objectOf = ({ subject }: Schemas["Event"]) => subject.replace(/^generation (?=\d+$)/, "revision\u00a0");

export const eventColumns = [
  {
    title: "Time",
    by: (event: Schemas["Event"]) => event.id,
    cell: (event: Schemas["Event"]) => <span className="whole">{moment(event.time)}</span>,
  },
  {
    title: "Severity",
    by: (event: Schemas["Event"]) => Object.keys(COLORS).indexOf(event.severity),
    cell: (event: Schemas["Event"]) => <Weight severity={event.severity} />,
  },
  { title: "Object", by: objectOf, cell: objectOf },
  { title: "Message", cell: (event: Schemas["Event"]) => <Happened event={event} /> },
];
