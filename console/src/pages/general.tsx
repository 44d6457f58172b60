/** The host at a glance, and the others that it knows. */

import { Alert, Button, Card, CardBody, CardTitle, Grid, GridItem, List, ListItem } from "@patternfly/react-core";
import { useState } from "react";
import { Link } from "wouter";
import { api, base, isLocal, type Schemas } from "../api/client";
import { withCode } from "../parts/code";
import { Facts } from "../parts/facts";
import { eventColumns } from "../parts/happened";
import { Connect, isThis, useKnown } from "../parts/hosts";
import { labelOf } from "../parts/labels";
import { Listing } from "../parts/listing";
import { isMember } from "../parts/member";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { duration, some } from "../parts/words";

export default function General() {
  const status = api.useQuery("get", "/api/v1/status", {}, { refetchInterval: 5000 });
  const host = api.useQuery("get", "/api/v1/host");
  const events = api.useQuery("get", "/api/v1/events", { params: { query: { limit: 10 } } });
  return (
    <View title="Dashboard">
      <Answered of={status}>
        {(status) => (
          <Grid hasGutter>
            <GridItem>
              <Attention lines={status.attention} />
            </GridItem>
            <GridItem lg={6}>
              <Card isFullHeight>
                <CardTitle component="h2">This host</CardTitle>
                <CardBody>
                  <Facts columns="2Col" facts={facts(status, host.data)} />
                </CardBody>
              </Card>
            </GridItem>
            <GridItem lg={6}>
              <Card isFullHeight>
                <CardTitle component="h2">Other hosts</CardTitle>
                <CardBody>
                  <Others />
                </CardBody>
              </Card>
            </GridItem>
            <GridItem>
              <Card>
                <CardTitle component="h2">Recent events</CardTitle>
                <CardBody>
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
                </CardBody>
              </Card>
            </GridItem>
          </Grid>
        )}
      </Answered>
    </View>
  );
}

function Attention({ lines }: { lines: string[] }) {
  if (!lines.length) return <Alert isInline variant="success" title="No problems detected" />;
  return (
    <Alert isInline variant="warning" title={`${some(lines.length, "problem")} detected`}>
      <List>
        {lines.map((line) => (
          <ListItem key={line}>{withCode(line)}</ListItem>
        ))}
      </List>
    </Alert>
  );
}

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

/** Each host has a console of its own; who has many of them goes there by the command line. */
function Others() {
  const host = api.useQuery("get", "/api/v1/host");
  const cluster = api.useQuery("get", "/api/v1/cluster", {}, { enabled: isMember(host.data) });
  const nodes = cluster.data?.nodes ?? [];
  return (
    <>
      {nodes.length > 0 && (
        <List aria-label="Cluster nodes">
          {nodes.map((node) => (
            <ListItem key={node.name}>
              {node.name} ({labelOf(node.state)})
            </ListItem>
          ))}
        </List>
      )}
      {isLocal ? (
        <Manage />
      ) : (
        <>
          <p>To manage several hosts in one web console, install the sanctum package on your workstation and run:</p>
          <pre className="exact below">sanctum console</pre>
        </>
      )}
    </>
  );
}
