/** The storage pools of this SAN. */

import { Button, Stack } from "@patternfly/react-core";
import { api, client, type Schemas } from "../api/client";
import { answerOf, once } from "../parts/act";
import { Brief } from "../parts/details";
import { FormDialog, type Question } from "../parts/dialog";
import { CheckField, ChecksField, ChoiceField, TextField } from "../parts/fields";
import { useForm } from "../parts/form";
import { useDialog } from "../parts/job";
import { Listing } from "../parts/listing";
import { NFS_SYNC } from "../parts/mount-source";
import { Section } from "../parts/section";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, some } from "../parts/words";
import { MakeToken } from "./cluster/token";
import { diskSize, optionalBytes, SIZE_HINT } from "./storage/shared";

type Pool = Schemas["PoolView"];

const release = ({ name: pool, cluster }: Pool): Question => ({
  title: `Release pool ${pool}?`,
  lost: `Cluster ${cluster} loses access to the pool's disks at once, and the VMs that use them fail. The disks are kept.`,
  act: "Release",
  done: `Pool ${pool} released`,
  type: pool,
  work: () => answerOf(client.DELETE("/api/v1/pools/{pool}/cluster", { params: { path: { pool } } })),
});

const deletion = ({ name: pool, disks: { length } }: Pool): Question => ({
  title: `Delete pool ${pool}?`,
  lost: length ? `This permanently deletes ${some(length, "disk")}, with all snapshots.` : "The pool has no disks.",
  act: "Delete",
  done: `Pool ${pool} deleted`,
  type: length ? pool : undefined,
  work: () =>
    answerOf(
      client.DELETE("/api/v1/pools/{pool}", { params: { path: { pool }, query: { delete_disks: length > 0 } } }),
    ),
});

export default function Pools() {
  const administrator = useMay("administrator");
  const pools = api.useQuery("get", "/api/v1/pools", {}, { refetchInterval: 5000 });
  const { dialog, open, ask, onClose } = useDialog();
  const actions = (pool: Pool) => [
    { title: "Edit", onClick: () => open(<PoolForm pool={pool} onClose={onClose} />) },
    pool.cluster
      ? { title: "Release", isDanger: true, onClick: () => ask(release(pool)) }
      : { title: "Delete", isDanger: true, onClick: () => ask(deletion(pool)) },
  ];
  return (
    <View
      title="Storage pools"
      about="A cluster creates its own disks in a pool. To grant a pool, enter a pool token on the cluster's storage page."
      actions={
        administrator && (
          <>
            <Button onClick={() => open(<PoolForm onClose={onClose} />)}>Create pool</Button>
            <Button variant="secondary" onClick={() => open(<MakeToken only="pool" onClose={onClose} />)}>
              Create pool token
            </Button>
          </>
        )
      }
    >
      <Answered of={pools}>
        {(pools) => (
          <Stack hasGutter>
            <Section title="Pools">
              <Listing
                label="pools"
                rows={pools}
                keyOf={({ name }) => name}
                columns={[
                  { title: "Name", by: ({ name }) => name, cell: ({ name }) => name },
                  {
                    title: "Location",
                    cell: (pool) => <span className="exact">{pool.path ?? `Ceph pool ${pool.ceph_pool}`}</span>,
                  },
                  { title: "Status", cell: ({ error }) => <Brief text={error ?? "Available"} /> },
                  { title: "Cluster", cell: ({ cluster }) => cluster ?? "Not granted" },
                  { title: "Provisioned", cell: ({ provisioned }) => bytes(provisioned) },
                  { title: "Quota", cell: ({ quota }) => optionalBytes(quota, "None") },
                  { title: "Free", cell: ({ free }) => optionalBytes(free) },
                ]}
                actions={administrator ? actions : undefined}
                empty="A pool is a directory on this SAN, or a Ceph pool, with an optional quota."
              />
            </Section>
            {pools.length > 0 && <Disks pools={pools} />}
          </Stack>
        )}
      </Answered>
      {dialog}
    </View>
  );
}

const Disks = ({ pools }: { pools: Pool[] }) => (
  <Section title="Pool disks">
    <Listing
      label="pool disks"
      rows={pools.flatMap(({ name, disks }) => disks.map((disk) => ({ ...disk, pool: name })))}
      keyOf={({ pool, id }) => `${pool} ${id}`}
      columns={[
        {
          title: "Name",
          by: ({ label }) => label,
          cell: ({ label, id, device }) =>
            device ? <a href={`#/devices/${encodeURIComponent(device)}`}>{label}</a> : id,
        },
        { title: "Pool", by: ({ pool }) => pool, cell: ({ pool }) => pool },
        { title: "Size", by: ({ size }) => size, cell: ({ size }) => bytes(size) },
        { title: "Allocated", cell: ({ allocated }) => optionalBytes(allocated) },
      ]}
      empty="The cluster creates and deletes these disks."
    />
  </Section>
);

function PoolForm({ pool, onClose }: { pool?: Pool; onClose: () => void }) {
  const known = api.useQuery("get", "/api/v1/repositories").data?.map(({ settings }) => settings.name) ?? [];
  const before = {
    quota: optionalBytes(pool?.quota, ""),
    repositories: pool?.repositories ?? [],
    others: pool?.other_clusters ?? false,
    sync: pool?.nfs_sync ?? false,
  };
  const { values, bind } = useForm({ name: "", kind: "path", location: "", ...before });
  const { name, kind, location, repositories } = values;
  const quota = diskSize(values.quota);
  const wrongQuota = values.quota.trim() !== "" && !quota && SIZE_HINT;
  const save = () => {
    if (!pool) {
      const storage = { [kind]: location.trim(), ...(kind === "path" && values.sync && { nfs_sync: true }) };
      const body = { name: name.trim(), ...storage, quota: quota || undefined, repositories };
      return once((headers) => client.POST("/api/v1/pools", { body, headers }));
    }
    // The quota is shown rounded, so only changed fields are sent.
    const body = {
      ...(values.quota !== before.quota && { quota }),
      ...(repositories !== before.repositories && { repositories }),
      ...(values.others !== before.others && { other_clusters: values.others }),
      ...(values.sync !== before.sync && { nfs_sync: values.sync }),
    };
    return answerOf(client.PATCH("/api/v1/pools/{pool}", { params: { path: { pool: pool.name } }, body }));
  };
  return (
    <FormDialog
      title={pool ? `Edit pool ${pool.name}` : "Create pool"}
      save={pool ? "Save" : "Create pool"}
      wrong={Boolean(wrongQuota) || !(pool || (name && location))}
      onSave={save}
      onClose={onClose}
    >
      {!pool && (
        <>
          <TextField label="Name" {...bind("name")} required />
          <ChoiceField
            label="Storage"
            {...bind("kind")}
            options={[
              ["path", "Image files", "On XFS or Btrfs, clones and snapshots share their blocks."],
              ["ceph_pool", "Ceph RBD images", "This host must be a Ceph gateway."],
            ]}
          />
          <TextField label={kind === "path" ? "Directory" : "Ceph pool"} {...bind("location")} required />
        </>
      )}
      <TextField
        label="Quota"
        {...bind("quota")}
        placeholder="None"
        wrong={wrongQuota}
        help="Limits the total size of the disks plus the data in their snapshots."
      />
      {(pool ? typeof pool.nfs_sync === "boolean" : kind === "path") && <CheckField {...NFS_SYNC} {...bind("sync")} />}
      {known.length > 0 && (
        <ChecksField label="Backup repositories that the cluster may use" {...bind("repositories")} names={known} />
      )}
      {pool && repositories.length > 0 && (
        <CheckField label="Allow restoring the VM backups of other clusters" {...bind("others")} />
      )}
    </FormDialog>
  );
}
