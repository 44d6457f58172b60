/** What pages of the cluster show alike. */

import { Card, CardBody, CardTitle, Label, StackItem } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import type { ReactNode } from "react";
import { api, type Schemas } from "../../api/client";
import { Details } from "../../parts/details";
import { Happened, Weight } from "../../parts/happened";
import { labelOf } from "../../parts/labels";
import { type Column, Listing } from "../../parts/listing";
import { Menu } from "../../parts/menu";
import { Answered } from "../../parts/trouble";
import { moment } from "../../parts/words";

const COLORS: Record<string, "green" | "red" | "orange" | "grey" | "blue"> = {
  up: "green",
  online: "green",
  running: "green",
  registered: "green",
  ready: "green",
  missing: "red",
  orphan: "orange",
  down: "red",
  failed: "red",
  stuck: "red",
  partly: "orange",
  paused: "orange",
  maintenance: "orange",
  quarantined: "orange",
  offline: "grey",
  stopped: "grey",
};

export const State = ({ state }: { state: string }) => <Label color={COLORS[state] ?? "blue"}>{labelOf(state)}</Label>;

export const ResourceState = ({ reached }: Pick<Schemas["ResourceView"], "reached">) => (
  <>
    <State state={reached?.state ?? "offline"} />
    <Details lines={[reached && "why" in reached && reached.why]} />
  </>
);

export const Part = ({ title, children }: { title: string; children: ReactNode }) => (
  <StackItem>
    <Card>
      <CardTitle component="h2">{title}</CardTitle>
      <CardBody>{children}</CardBody>
    </Card>
  </StackItem>
);

/** What can be done with what a page is about. */
export const Actions = ({ items }: { items: IAction[] }) =>
  items.length ? <Menu title="Actions" items={items} /> : null;

type Event = Schemas["ClusterEvent"];

const columns: Column<Event>[] = [
  { title: "Time", by: (event) => event.id, cell: (event) => <span className="whole">{moment(event.at)}</span> },
  {
    title: "Severity",
    by: (event) => ["info", "warning", "error", "critical"].indexOf(event.severity),
    cell: (event) => <Weight severity={event.severity as Schemas["Severity"]} />,
  },
  { title: "Object", by: (event) => event.subject, cell: (event) => event.subject },
  { title: "Message", cell: (event) => <Happened event={event} /> },
];

export const Events = ({ events }: { events: Event[] }) => (
  <Listing
    label="events"
    rows={[...events].reverse()}
    keyOf={(event) => event.id}
    columns={columns}
    empty="No events have been logged."
  />
);

/** How many events of the cluster are looked through. */
const LOOKED_AT = 1000;

/** What happened lately to one thing. */
export function EventsOf({ subject }: { subject: string }) {
  const events = api.useQuery("get", "/api/v1/cluster/events", { params: { query: { limit: LOOKED_AT } } });
  return (
    <Answered of={events}>
      {(events) => <Events events={events.filter((event) => event.subject === subject)} />}
    </Answered>
  );
}
