/** The resources of a role: their state, their output, and stopping one of them. */

import { Button, Title } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { api, client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { useDialog } from "../../parts/job";
import { Listing } from "../../parts/listing";
import { type Asked, CORE, isMachine, useMayAct } from "./acts";
import { ResourceForm, saveResource } from "./resource-form";
import { Part, ResourceState } from "./shown";

type Role = Schemas["RoleView"];

/** Polling interval, in milliseconds. */
const POLL = 2000;

/** The declared dependencies of a resource, and the disk or address that it is on. */
function dependencies(role: Role, name: string) {
  const { kind, needs = [] } = role.role.resources[name] ?? {};
  const implied = kind && "on" in kind ? [kind.on] : [];
  return [...new Set([...implied, ...needs.map((any) => any.join(" or "))])].join(", ") || "None";
}

export function Resources({ role, ask }: { role: Role; ask: Asked }) {
  const mayStop = useMayAct("operator") && role.name !== CORE && !isMachine(role);
  const mayEdit = useMayAct("administrator") && mayStop;
  const act = useAct();
  const { dialog, open, onClose } = useDialog();
  const edit = (name?: string) =>
    open(
      <ResourceForm
        role={role.name}
        name={name}
        resource={name ? role.role.resources[name] : undefined}
        onClose={onClose}
      />,
    );
  const edits = (name: string): IAction[] => {
    const removal = {
      title: `Remove resource ${name}?`,
      lost: "The resource stops. Data on its disk is kept.",
      act: "Remove resource",
      done: `Resource ${name} removed`,
      work: () => saveResource(role.name, name, role.role.resources[name]),
    };
    return [
      { title: "Edit resource", onClick: () => edit(name) },
      { title: removal.act, isDanger: true, onClick: () => ask(removal) },
    ];
  };
  const actions = ({ name: resource, reached }: Schemas["ResourceView"]): IAction[] => {
    const at = { params: { path: { role: role.name, resource } } };
    const start = () => answerOf(client.POST("/api/v1/cluster/roles/{role}/resources/{resource}/start", at));
    const stop = {
      title: `Stop resource ${resource}?`,
      lost: "Resources that depend on it stop first. The rest of the role keeps running.",
      act: "Stop resource",
      done: `Stopping resource ${resource}`,
      work: () => answerOf(client.POST("/api/v1/cluster/roles/{role}/resources/{resource}/stop", at)),
    };
    const isStopped = role.stopped?.includes(resource);
    const isDown = isStopped || reached?.state === "failed" || reached?.state === "stopped";
    return [
      ...(isDown ? [{ title: "Start resource", onClick: () => void act(`Starting resource ${resource}`, start) }] : []),
      ...(isStopped ? [] : [{ title: stop.act, onClick: () => ask(stop) }]),
      ...(mayEdit ? edits(resource) : []),
    ];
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
    <>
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
            cell: ({ name }) => dependencies(role, name),
          },
        ]}
        actions={mayStop ? actions : undefined}
        empty="This role has no resources."
      />
      {mayEdit && (
        <Button variant="secondary" className="below" onClick={() => edit()}>
          Add resource
        </Button>
      )}
      {dialog}
    </>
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
