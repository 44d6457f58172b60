/** Virtual machines: roles of the cluster that move while they run. */

import { Button, Label, Stack, StackItem } from "@patternfly/react-core";
import { type ReactNode, useState } from "react";
import { Link, Route, Switch } from "wouter";
import { api, type Schemas } from "../api/client";
import { Details } from "../parts/details";
import { useDialog } from "../parts/job";
import { Listing } from "../parts/listing";
import { Answered, Nothing } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes } from "../parts/words";
import { OnNode, Within } from "./cluster";
import { type Cluster, useMayAct } from "./cluster/acts";
import { MaintenanceNotices } from "./cluster/maintenance";
import { stateOf, useActions } from "./cluster/roles";
import { Part } from "./cluster/shown";
import { Bulk } from "./machines/bulk";
import { Create } from "./machines/create";
import { Import } from "./machines/import";
import { tagsOf } from "./machines/inventory";
import { useLifecycle } from "./machines/lifecycle";
import { MachinePage } from "./machines/machine";
import { Move } from "./machines/move";
import { Moves } from "./machines/moves";
import { ScreenPage, SerialPage } from "./machines/screen";
import { VmTasks } from "./storage/shared";

export default function MachinePages() {
  const named =
    (page: (cluster: Cluster, name: string) => ReactNode) =>
    ({ name }: { name?: string }) => (
      <InCluster>{(cluster) => page(cluster, decodeURIComponent(name ?? ""))}</InCluster>
    );
  return (
    <Switch>
      <Route path="/new">
        <OnNode title="Create virtual machine">{(cluster) => <Create cluster={cluster} />}</OnNode>
      </Route>
      <Route path="/new/import">
        <OnNode title="Import virtual machine">{(cluster) => <Import cluster={cluster} />}</OnNode>
      </Route>
      <Route path="/:name/screen">
        {named((_, name) => (
          <ScreenPage name={name} />
        ))}
      </Route>
      <Route path="/:name/serial">
        {named((_, name) => (
          <SerialPage name={name} />
        ))}
      </Route>
      <Route path="/:name">
        {named((cluster, name) => (
          <MachinePage cluster={cluster} name={name} />
        ))}
      </Route>
      <Route>
        <InCluster>{(cluster) => <Overview cluster={cluster} />}</InCluster>
      </Route>
    </Switch>
  );
}

function InCluster({ children }: { children: (cluster: Cluster) => ReactNode }) {
  const without = (
    <View title="Virtual machines">
      <Nothing title="This host is not in a cluster">
        Virtual machines run as cluster roles. <a href="#/cluster">Set up a cluster</a> first. One node is enough.
      </Nothing>
    </View>
  );
  return <Within without={without}>{children}</Within>;
}

function Overview({ cluster }: { cluster: Cluster }) {
  const administrator = useMayAct("administrator");
  const operator = useMayAct("operator");
  const machines = api.useQuery("get", "/api/v1/cluster/machines", {}, { refetchInterval: 2000 });
  const dialogs = useDialog();
  const lifecycle = useLifecycle(cluster, dialogs);
  const [moving, setMoving] = useState<Cluster["roles"][number]>();
  const actions = useActions(cluster, dialogs.ask, { move: setMoving });
  return (
    <View
      title="Virtual machines"
      about="VMs can be live-migrated between nodes. If a node fails, its VMs restart on another node."
      actions={
        <>
          {administrator && (
            <>
              <Link href="/new" asChild>
                <Button component="a">Create VM</Button>
              </Link>
              <Link href="/new/import" asChild>
                <Button component="a" variant="secondary">
                  Import VM
                </Button>
              </Link>
            </>
          )}
          {operator && Boolean(machines.data?.length) && (
            <Button
              variant="secondary"
              onClick={() => dialogs.open(<Bulk vms={machines.data ?? []} onClose={dialogs.onClose} />)}
            >
              Bulk action
            </Button>
          )}
        </>
      }
    >
      <Stack hasGutter>
        <MaintenanceNotices cluster={cluster} />
        <VmTasks />
        <StackItem>
          <Answered of={machines}>
            {(machines) => (
              <Listing
                label="virtual machines"
                rows={machines}
                keyOf={({ role }) => role}
                columns={[
                  {
                    title: "Name",
                    by: ({ role }) => role,
                    cell: ({ role }) => <Link href={`/${encodeURIComponent(role)}`}>{role}</Link>,
                  },
                  {
                    title: "Status",
                    by: ({ state }) => state,
                    cell: (machine) => standOf(machine, cluster),
                  },
                  { title: "Node", by: ({ node }) => node ?? "", cell: ({ node }) => node ?? "None" },
                  {
                    title: "vCPUs",
                    by: ({ machine }) => machine.processors,
                    cell: ({ machine }) => machine.processors,
                  },
                  {
                    title: "Memory",
                    by: ({ machine }) => machine.memory,
                    cell: ({ machine }) => bytes(machine.memory * 2 ** 20),
                  },
                  ...(machines.some(({ tags }) => tags) ? [{ title: "Tags", cell: tagsOf }] : []),
                  { title: "Disks", cell: ({ disks }) => disks.join(", ") || "None" },
                ]}
                actions={(vm) => {
                  const known = cluster.roles.find(({ name }) => name === vm.role);
                  return known ? lifecycle(known, vm, actions(known)) : [];
                }}
                empty="A VM needs a pool or a cluster disk and, for networking, a bridge that exists on every node."
              />
            )}
          </Answered>
        </StackItem>
        <Part title="Migration history">
          <Moves />
        </Part>
      </Stack>
      {moving && <Move role={moving} onClose={() => setMoving(undefined)} />}
      {dialogs.dialog}
    </View>
  );
}

/** How a machine stands; where it goes, if it does. */
function standOf(machine: Schemas["MachineView"], { roles }: Cluster) {
  const { moves_to, waits } = machine;
  if (machine.machine.template) return <Label color="purple">Template</Label>;
  if (machine.saved && machine.state === "offline" && !machine.why) return <Label>Saved</Label>;
  if (moves_to) return <Label color="blue">Migrating to {moves_to}</Label>;
  if (!waits) return stateOf({ ...machine, maintenance: roles.find(({ name }) => name === machine.role)?.maintenance });
  return (
    <>
      <Label color="blue">{waits.to ? `Migration to ${waits.to} queued` : "Migration queued"}</Label>
      <Details lines={[waits.why]} />
    </>
  );
}
