/** Roles: what fails over, where it runs, and what is done with it. */

import { Stack } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { useState } from "react";
import { Link } from "wouter";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Details } from "../../parts/details";
import { Ask, FormDialog, type Question } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { Facts } from "../../parts/facts";
import { labelOf } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { Theirs } from "../../parts/theirs";
import { Nothing } from "../../parts/trouble";
import { View } from "../../parts/view";
import { type Asked, type Cluster, CORE, isMachine, machineOf, useMayAct } from "./acts";
import { MaintenanceNotices, useMaintenanceAction } from "./maintenance";
import { isPlace, PlaceFields, placeOf, textOf } from "./places";
import { Output, Resources } from "./resources";
import { Actions, EventsOf, Part, State } from "./shown";

type Role = Schemas["RoleView"];

/** What it waits for, and for how long; nothing of most roles. */
export const startsAfter = ({ after, delay }: Role["role"]) =>
  after?.length ? `${after.join(", ")}${delay ? ` (delay ${delay} s)` : ""}` : undefined;

/** What is left on the SAN when a role is removed. */
function stays(role: Role, { disks }: Cluster): string {
  const own = disks.filter((disk) => disk.role === role.name);
  const all = own.map(({ name, unit, san }) => `${name} (${unit}${san ? ` of ${san}` : ""})`);
  if (!all.length) return "";
  return ` The data on these cluster disks is kept: ${all.join(", ")}. Delete pool disks under Cluster storage. Remove other disks from the cluster, then delete their LUNs and devices on the SAN.`;
}

/** Whether something of it may still run where nobody sees it. */
const inDoubt = (role: Role) =>
  (role.state === "offline" && Boolean(role.why)) ||
  role.resources.some((resource) => resource.reached?.state === "stuck");

interface More {
  change?: (role: Role) => void;
  /** Asks where to, and how. */
  move?: (role: Role) => void;
}

export function useActions(cluster: Cluster, ask: Asked, { change, move }: More = {}) {
  const operator = useMayAct("operator");
  const administrator = useMayAct("administrator");
  const act = useAct();
  const maintenance = useMaintenanceAction(ask);
  return (role: Role): IAction[] => {
    if (!operator) return [];
    const at = { params: { path: { role: role.name } } };
    const start = () => answerOf(client.POST("/api/v1/cluster/roles/{role}/start", at));
    const moves = cluster.nodes
      .filter((node) => node.name !== role.node && node.state === "up")
      .map((node) => ({
        title: `Move to ${node.name}`,
        onClick: () =>
          void act(`Moving ${role.name} to ${node.name}`, () =>
            answerOf(client.POST("/api/v1/cluster/roles/{role}/move", { ...at, body: { to: node.name } })),
          ),
      }));
    const stopping = {
      title: `Stop ${role.name}?`,
      lost: "Clients lose access until it is started again. The data on its disks is kept.",
      act: "Stop",
      done: `Stopping ${role.name}`,
      work: () => answerOf(client.POST("/api/v1/cluster/roles/{role}/stop", at)),
    };
    const removal = {
      title: `Delete ${role.name}?`,
      lost: `The definition is deleted from the cluster.${stays(role, cluster)}`,
      act: "Delete",
      done: `${role.name} deleted`,
      type: role.name,
      work: () => answerOf(client.DELETE("/api/v1/cluster/roles/{role}", at)),
    };
    const vouching = {
      title: `Confirm that ${role.name} is stopped on its failed node?`,
      lost: "Make sure that the failed node is powered off. If the role is still running there, it will run twice and can corrupt its data.",
      act: "Confirm fenced",
      done: `${role.name} can now start on another node`,
      work: () => answerOf(client.POST("/api/v1/cluster/roles/{role}/absolve", at)),
    };
    const movable = role.node && !role.maintenance;
    const own = administrator && role.name !== CORE;
    return [
      ...(movable && !move && !isMachine(role) ? moves : []),
      ...(movable && move ? [{ title: "Migrate", onClick: () => move(role) }] : []),
      ...(role.state === "offline" && !role.why
        ? [
            {
              title: "Start",
              isDisabled: machineOf(role.role)?.template,
              onClick: () => void act(`Starting ${role.name}`, start),
            },
          ]
        : [{ title: "Stop", onClick: () => ask(stopping) }]),
      ...(role.state === "failed" || (role.maintenance && role.state === "offline" && role.why)
        ? [{ title: "Retry", onClick: () => void act(`Starting ${role.name}`, start) }]
        : []),
      ...(role.name === CORE || cluster.maintenance ? [] : [maintenance(role.maintenance, role.name)]),
      ...(inDoubt(role) ? [{ title: "Confirm fenced", onClick: () => ask(vouching) }] : []),
      ...(own && change ? [{ title: "Edit", onClick: () => change(role) }] : []),
      ...(own
        ? [
            {
              title: "Delete",
              isDanger: true,
              isDisabled: Boolean(role.node),
              onClick: () => ask(removal),
            },
          ]
        : []),
    ];
  };
}

export const stateOf = (role: Pick<Role, "state" | "why" | "maintenance" | "stopped">) => (
  <>
    <State state={role.state} /> {role.maintenance && <State state="maintenance" />}
    {Boolean(role.stopped?.length) && <div>Stopped: {role.stopped?.join(", ")}</div>}
    <Details lines={[role.why]} />
  </>
);

export function Roles({ cluster, ask }: { cluster: Cluster; ask: Asked }) {
  return (
    <Listing
      label="roles"
      rows={cluster.roles}
      keyOf={(role) => role.name}
      columns={[
        {
          title: "Name",
          by: (role) => role.name,
          cell: (role) => <Link href={`/role/${encodeURIComponent(role.name)}`}>{role.name}</Link>,
        },
        { title: "Status", by: (role) => role.state, cell: stateOf },
        { title: "Owner", by: (role) => role.node ?? "", cell: (role) => role.node ?? "None" },
        { title: "Resources", cell: (role) => role.resources.map((resource) => resource.what).join(", ") },
      ]}
      actions={useActions(cluster, ask)}
      empty="A role is a group of resources that fail over together, such as an IP address, a disk and a service."
    />
  );
}

export function RolePage({ cluster, name }: { cluster: Cluster; name: string }) {
  const [question, setQuestion] = useState<Question>();
  const [changing, setChanging] = useState<Role>();
  const actions = useActions(cluster, setQuestion, { change: setChanging });
  const role = cluster.roles.find((role) => role.name === name);
  const back = <Link href="/">{`Cluster ${cluster.name}`}</Link>;
  if (!role) {
    return (
      <View title={name} about={back}>
        <Nothing title="Role not found">The role may have been deleted.</Nothing>
      </View>
    );
  }
  return (
    <View title={role.name} about={back} actions={<Actions items={actions(role)} />}>
      <Stack hasGutter>
        <MaintenanceNotices cluster={cluster} />
        <Part title="Summary">
          <Facts
            facts={[
              ["Status", stateOf(role)],
              [
                "Owner",
                role.node ? (
                  <Link key="node" href={`/node/${encodeURIComponent(role.node)}`}>
                    {role.node}
                  </Link>
                ) : (
                  "None"
                ),
              ],
              ["Preferred owners", role.role.preferred?.join(", ") || "Any node"],
              ["Possible owners", role.role.possible?.join(", ") || "All nodes"],
              ["Failback", failbackOf(role.role.failback)],
              ["Priority", labelOf(role.role.priority)],
              ["Anti-affinity groups", role.role.apart?.join(", ")],
              ["Start after", startsAfter(role.role)],
              [
                "Virtual machine",
                isMachine(role) && (
                  <a key="machine" href={`#/machines/${encodeURIComponent(role.name)}`}>
                    Console and hardware
                  </a>
                ),
              ],
            ]}
          />
        </Part>
        <Part title="Resources">
          <Resources role={role} ask={setQuestion} />
        </Part>
        <Output role={role} />
        <Part title="Recent events">
          <EventsOf subject={role.name} />
        </Part>
      </Stack>
      {changing && <Change role={changing} cluster={cluster} onClose={() => setChanging(undefined)} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

const failbackOf = (failback: Schemas["Failback"]) =>
  failback.when === "between" ? `Between ${failback.from}:00 and ${failback.to}:00` : labelOf(failback.when);

function Change({ role, cluster, onClose }: { role: Role; cluster: Cluster; onClose: () => void }) {
  const textIn = ({ roles }: Cluster) => roles.find(({ name }) => name === role.name)?.role;
  const settable = (cluster: Cluster) => placeOf(textIn(cluster));
  const [values, setValues] = useState(settable(cluster));
  const edit = useEdit({
    was: cluster,
    of: settable,
    read: () => client.GET("/api/v1/cluster"),
    save: (headers, now) => {
      const was = textIn(now);
      const body = { ...was, ...textOf(values, was) };
      return answerOf(
        client.PUT("/api/v1/cluster/roles/{role}", { params: { path: { role: role.name } }, body, headers }),
      );
    },
  });
  return (
    <FormDialog
      title={`Edit role ${role.name}`}
      save="Save"
      wrong={!isPlace(values, cluster)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <PlaceFields cluster={cluster} values={values} change={(to) => setValues({ ...values, ...to })} />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}
