/** The cluster's pools, with their disks and orphans. */

import { Alert, Button, Stack } from "@patternfly/react-core";
import { Link, Route, Switch } from "wouter";
import { client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { Brief } from "../parts/details";
import type { Question } from "../parts/dialog";
import { completed, useDialog } from "../parts/job";
import { Listing } from "../parts/listing";
import { Section } from "../parts/section";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, some } from "../parts/words";
import { OnNode } from "./cluster";
import { type Cluster, useMayAct } from "./cluster/acts";
import { State } from "./cluster/shown";
import { AddPool, Adopt, CreateDisk, ResizeDisk } from "./storage/dialogs";
import { optionalBytes, usePools, VmTasks } from "./storage/shared";
import { DiskSnapshots } from "./vm-backups/snapshots";

type Pool = Schemas["ClusterPool"];
type Disk = Schemas["PoolDisk"] & { pool: string; role?: string | null };

export default function Storage() {
  return (
    <OnNode title="Cluster storage">
      {(cluster) => (
        <Switch>
          <Route path="/:disk">
            {({ disk }) => (
              <View title={`Disk ${disk}`} about={<Link href="/">Cluster storage</Link>}>
                <Stack hasGutter>
                  <VmTasks />
                  <DiskSnapshots disk={disk} />
                </Stack>
              </View>
            )}
          </Route>
          <Route>
            <Overview cluster={cluster} />
          </Route>
        </Switch>
      )}
    </OnNode>
  );
}

const removal = (pool: string): Question => ({
  title: `Remove pool ${pool}?`,
  lost: "The cluster can no longer create disks in the pool. To grant it to another cluster, also release it on the SAN.",
  act: "Remove",
  done: `Pool ${pool} removed`,
  work: () => answerOf(client.DELETE("/api/v1/cluster/pools/{pool}", { params: { path: { pool } } })),
});

function Overview({ cluster }: { cluster: Cluster }) {
  const administrator = useMayAct("administrator");
  const { dialog, open, ask, onClose } = useDialog();
  return (
    <View
      title="Cluster storage"
      about="The cluster creates disks for VMs and other roles in the pools that SANs have granted to it."
      actions={administrator && <Button onClick={() => open(<AddPool onClose={onClose} />)}>Add pool</Button>}
    >
      <Answered of={usePools()}>
        {(pools) => (
          <Stack hasGutter>
            <VmTasks />
            <Section title="Pools">
              <Listing
                label="pools"
                rows={pools}
                keyOf={({ name }) => name}
                columns={[
                  { title: "Name", by: ({ name }) => name, cell: ({ name }) => name },
                  { title: "SAN", cell: ({ sans }) => sans.join(", ") },
                  { title: "Status", cell: ({ error }) => <Brief text={error ?? "Available"} /> },
                  { title: "Provisioned", cell: ({ provisioned }) => optionalBytes(provisioned) },
                  { title: "Quota", cell: ({ quota, error }) => optionalBytes(quota, error ? "Unknown" : "None") },
                  { title: "Free", cell: ({ free }) => optionalBytes(free) },
                ]}
                actions={({ name }) =>
                  administrator ? [{ title: "Remove", isDanger: true, onClick: () => ask(removal(name)) }] : []
                }
                empty="Create a pool and a pool token on the SAN's Storage pools page, then add the pool here."
              />
            </Section>
            {pools.length > 0 && <Disks cluster={cluster} pools={pools} />}
          </Stack>
        )}
      </Answered>
      {dialog}
    </View>
  );
}

const deletion = ({ id, name, pool, state }: Disk): Question => ({
  title: `Delete disk ${name}?`,
  lost: "The disk's data and snapshots are permanently deleted.",
  act: "Delete",
  done: `Disk ${name} deleted`,
  type: name,
  work: () =>
    completed(
      state === "orphan"
        ? client.DELETE("/api/v1/cluster/pools/{pool}/orphans/{orphan}", { params: { path: { pool, orphan: id } } })
        : client.DELETE("/api/v1/cluster/pool-disks/{disk}", { params: { path: { disk: name } } }),
    ),
});

function Disks({ cluster, pools }: { cluster: Cluster; pools: Pool[] }) {
  const administrator = useMayAct("administrator");
  const { dialog, open, ask, onClose } = useDialog();
  const act = useAct();
  const isos = cluster.disks.filter(({ iso }) => iso);
  const roles = new Map(cluster.disks.map(({ name, role }) => [name, role]));
  const disks: Disk[] = pools
    .flatMap((pool) => pool.disks.map((disk) => ({ ...disk, name: disk.name || disk.id, pool: pool.name })))
    .filter(({ name, state }) => state !== "ready" || !isos.some((iso) => iso.name === name))
    .map((disk) => ({ ...disk, role: ["ready", "missing"].includes(disk.state) ? roles.get(disk.name) : null }));
  const orphans = disks.filter(({ state }) => state === "orphan").length;
  const actions = (disk: Disk) => {
    const remove = {
      title: "Delete",
      isDanger: true,
      isDisabled: Boolean(disk.role),
      onClick: () => ask(deletion(disk)),
    };
    const adopt = { title: "Adopt", onClick: () => open(<Adopt {...disk} onClose={onClose} />) };
    const request = { params: { path: { pool: disk.pool, orphan: disk.id } }, body: {} };
    const recover = {
      title: "Recover",
      onClick: () =>
        void act(`Disk ${disk.name} recovered`, () =>
          completed(client.POST("/api/v1/cluster/pools/{pool}/orphans/{orphan}", request)),
        ),
    };
    const resize = { title: "Resize", onClick: () => open(<ResizeDisk disk={disk} onClose={onClose} />) };
    return { ready: [resize, remove], orphan: [adopt, remove], missing: [recover, remove], creating: [], deleting: [] }[
      disk.state
    ];
  };
  return (
    <Section
      title="Pool disks"
      actions={
        administrator && (
          <Button variant="secondary" onClick={() => open(<CreateDisk onClose={onClose} />)}>
            Create disk
          </Button>
        )
      }
    >
      {orphans > 0 && (
        <Alert isInline component="h3" variant="warning" title={`${some(orphans, "orphan")} found`}>
          An orphan exists on the SAN, but not in the cluster. It counts against the quota. Adopt it to use its data, or
          delete it.
        </Alert>
      )}
      <Listing
        label="pool disks"
        rows={disks}
        keyOf={({ pool, id }) => `${pool} ${id}`}
        columns={[
          {
            title: "Name",
            by: ({ name }) => name,
            cell: ({ name, state }) =>
              state === "ready" ? <Link href={`/${encodeURIComponent(name)}`}>{name}</Link> : name,
          },
          { title: "Pool", by: ({ pool }) => pool, cell: ({ pool }) => pool },
          { title: "Status", by: ({ state }) => state, cell: ({ state }) => <State state={state} /> },
          { title: "Size", by: ({ size }) => size, cell: ({ size }) => bytes(size) },
          { title: "Allocated", cell: ({ allocated }) => optionalBytes(allocated) },
          { title: "Used by", by: ({ role }) => role ?? "", cell: ({ role }) => role ?? "None" },
        ]}
        actions={administrator ? actions : undefined}
        empty="New VMs get their disks automatically. Create a disk here for another role."
      />
      {dialog}
    </Section>
  );
}
