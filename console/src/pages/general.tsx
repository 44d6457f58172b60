/** The dashboard: health, topology, capacity, resource usage and recent events. */

import { Button, Card, CardBody, CardTitle, Grid, GridItem, List, ListItem } from "@patternfly/react-core";
import { useState } from "react";
import { Link } from "wouter";
import { api, base, isLocal, type Schemas, target } from "../api/client";
import { Facts } from "../parts/facts";
import { eventColumns } from "../parts/happened";
import { Connect, isThis, useKnown } from "../parts/hosts";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { addressOf, useSite } from "../parts/site";
import { Answered } from "../parts/trouble";
import { HostUsage } from "../parts/usage";
import { View } from "../parts/view";
import { duration, some } from "../parts/words";
import { Capacity } from "./dashboard/capacity";
import { Checklist } from "./dashboard/checklist";
import { Health, useHealth } from "./dashboard/health";
import { Topology } from "./dashboard/topology";

export default function General() {
  const status = api.useQuery("get", "/api/v1/status", {}, { refetchInterval: 5000 });
  const host = api.useQuery("get", "/api/v1/host");
  const events = api.useQuery("get", "/api/v1/events", { params: { query: { limit: 10 } } });
  const health = useHealth();
  const site = useSite().data;
  const administrator = useMay("administrator");
  const checks = health.error ? undefined : health.data?.checks;
  return (
    <View title="Dashboard">
      <Answered of={status}>
        {(status) => (
          <Grid hasGutter>
            <GridItem>
              <Health query={health} />
            </GridItem>
            {site?.name && !target && administrator && <Checklist site={site} />}
            <Panel title="Topology">
              <Answered of={host}>{(host) => <Topology status={status} host={host} checks={checks} />}</Answered>
            </Panel>
            <Panel title="Capacity">
              <Capacity />
            </Panel>
            <GridItem>
              <HostUsage
                name={host.data?.name ?? "this host"}
                iscsi={status.role === "san" || status.devices.total > 0}
              />
            </GridItem>
            <Panel title="This host" half>
              <Facts columns="2Col" facts={facts(status, host.data)} />
            </Panel>
            <Panel title="Other hosts" half>
              <Others />
            </Panel>
            <Panel title="Recent events">
              <Answered of={events}>
                {(events) => (
                  <Listing
                    label="events"
                    rows={[...events].reverse()}
                    keyOf={(event) => event.id}
                    columns={eventColumns}
                    empty="No events have been logged."
                  />
                )}
              </Answered>
            </Panel>
          </Grid>
        )}
      </Answered>
    </View>
  );
}

const Panel = ({ title, half, children }: { title: string; half?: boolean; children: React.ReactNode }) => (
  <GridItem lg={half ? 6 : 12}>
    <Card isFullHeight>
      <CardTitle component="h2">{title}</CardTitle>
      <CardBody>{children}</CardBody>
    </Card>
  </GridItem>
);

function facts(status: Schemas["Status"], host?: Schemas["HostView"]): [string, React.ReactNode][] {
  return [
    ["Name", host?.name],
    ["Version", status.version],
    ["Uptime", duration(status.uptime_seconds)],
    ["Settings", <Link key="settings" href="/settings">{`Revision ${status.generation}`}</Link>],
    ...(status.role === "branch" ? branchFacts : diskFacts(status)),
    ["Fingerprint", host && <span className="exact">{host.console_fingerprint ?? host.fingerprint}</span>],
  ];
}

const branchFacts: [string, React.ReactNode][] = [
  [
    "Branch cache",
    <Link key="branch" href="/branch">
      Bandwidth saved
    </Link>,
  ],
];

function diskFacts(status: Schemas["Status"]): [string, React.ReactNode][] {
  const count = ({ working, total }: Schemas["Count"]) => (working === total ? total : `${working} of ${total}`);
  return [
    [
      "Targets",
      <Link key="targets" href="/targets">{`${some(status.targets, "target")}, ${some(status.luns, "LUN")}`}</Link>,
    ],
    ["Devices ready", count(status.devices)],
    ["Portals listening", count(status.portals)],
    [
      "Sessions",
      <Link key="sessions" href="/sessions">
        {status.sessions}
      </Link>,
    ],
  ];
}

/** Hosts that the command line on the reader's machine knows; each has a path of its own there. */
function Manage() {
  const hosts = useKnown();
  const [connecting, setConnecting] = useState(false);
  return (
    <>
      <Answered of={hosts}>
        {(hosts) => (
          <List aria-label="Known hosts">
            {hosts.map((host) => (
              <ListItem key={host.name}>
                {isThis(host) ? `${host.name}, current` : <a href={`${base}/../${host.name}/`}>{host.name}</a>} (
                {host.address})
              </ListItem>
            ))}
          </List>
        )}
      </Answered>
      <Button variant="secondary" className="below" onClick={() => setConnecting(true)}>
        Add host
      </Button>
      {connecting && <Connect onClose={() => setConnecting(false)} />}
    </>
  );
}

/** A site manages its hosts in one console. The command line also knows hosts outside a site. */
function Others() {
  const site = useSite().data;
  if (isLocal) return <Manage />;
  return (
    <>
      <p>
        {site?.name ? "This console manages all hosts of the " : "To manage all hosts with one sign-in, create a "}
        <a href={addressOf("/site")}>site</a>. For hosts outside a site, install the sanctum package on your workstation
        and run:
      </p>
      <pre className="exact below">sanctum console</pre>
    </>
  );
}
