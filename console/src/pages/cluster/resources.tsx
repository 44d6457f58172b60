/** The resources of a role: their state, their output, and stopping one of them. */

import { Title } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { api, client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Listing } from "../../parts/listing";
import { type Asked, CORE, isMachine, useMayAct } from "./acts";
import { Part, ResourceState } from "./shown";

type Role = Schemas["RoleView"];

/** Polling interval, in milliseconds. */
const POLL = 2000;

export function Resources({ role, ask }: { role: Role; ask: Asked }) {
  const mayStop = useMayAct("operator") && role.name !== CORE && !isMachine(role);
  const act = useAct();
  const actions = (resource: string): IAction[] => {
    const at = { params: { path: { role: role.name, resource } } };
    const start = () => answerOf(client.POST("/api/v1/cluster/roles/{role}/resources/{resource}/start", at));
    const stop = {
      title: `Stop resource ${resource}?`,
      lost: "Resources that depend on it stop first. The rest of the role keeps running.",
      act: "Stop resource",
      done: `Stopping resource ${resource}`,
      work: () => answerOf(client.POST("/api/v1/cluster/roles/{role}/resources/{resource}/stop", at)),
    };
    return role.stopped?.includes(resource)
      ? [{ title: "Start resource", onClick: () => void act(`Starting resource ${resource}`, start) }]
      : [{ title: stop.act, onClick: () => ask(stop) }];
  };
  const description = ({ name, what, reached }: Schemas["ResourceView"]) => {
    const kind = role.role.resources[name]?.kind;
    const isAttached = kind?.type === "disk" && reached?.state === "running" && !isMachine(role);
    return (
      <>
        {what}
        {isAttached && <BlockDevice disk={kind.disk} />}
      </>
    );
  };
  return (
    <Listing
      label="resources"
      rows={role.resources}
      keyOf={(resource) => resource.name}
      columns={[
        { title: "Name", by: ({ name }) => name, cell: ({ name }) => name },
        { title: "Description", cell: description },
        { title: "Status", cell: ({ reached }) => <ResourceState reached={reached} /> },
        {
          title: "Depends on",
          cell: ({ name }) => role.role.resources[name]?.needs?.map((any) => any.join(" or ")).join(", ") || "None",
        },
      ]}
      actions={mayStop ? ({ name }) => actions(name) : undefined}
      empty="This role has no resources."
    />
  );
}

function BlockDevice({ disk }: { disk: string }) {
  const options = { enabled: useMayAct("viewer"), refetchInterval: POLL };
  const { data, error } = api.useQuery(
    "get",
    "/api/v1/cluster/disks/{disk}/device",
    { params: { path: { disk } } },
    options,
  );
  if (error || !data?.device) return null;
  return (
    <div>
      Block device <code className="exact">{data.device}</code> on {data.node}
    </div>
  );
}

/** The recent output of resources that are slow to start or have failed. */
export function Output({ role }: { role: Role }) {
  const enabled = useMayAct("administrator") && role.state !== "online";
  const at = { params: { path: { role: role.name } } };
  const { data } = api.useQuery("get", "/api/v1/cluster/roles/{role}/output", at, { enabled, refetchInterval: POLL });
  if (!enabled || !data?.length) return null;
  return (
    <Part title="Resource output">
      {data.map(({ node, resource, lines }) => (
        <div key={`${node}/${resource}`}>
          <Title headingLevel="h3" size="md">{`${resource} on ${node}`}</Title>
          <pre className="exact">{lines.join("\n")}</pre>
        </div>
      ))}
    </Part>
  );
}
