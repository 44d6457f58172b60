/** Lists, creates and restores the backups of VMs. */

import { Button } from "@patternfly/react-core";
import { api, client, type Schemas } from "../../api/client";
import type { Question } from "../../parts/dialog";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { FileBrowser } from "../../parts/files";
import { binder, optionsOf, useForm } from "../../parts/form";
import { completed, JobDialog, useDialog } from "../../parts/job";
import { labelOf } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { Rows } from "../../parts/rows";
import { Section } from "../../parts/section";
import { Answered, Nothing } from "../../parts/trouble";
import { bytes, moment } from "../../parts/words";
import { type Cluster, useMayAct } from "../cluster/acts";
import { wrongName } from "../machines/draft";
import { bridgesOf } from "../machines/nic";
import { poolOf, usePools } from "../storage/shared";

import { Prove } from "./proofs";

type Backup = Schemas["VmBackup"];

const deletion = ({ id: backup, repository, vm, created }: Backup): Question => ({
  title: `Delete this backup of ${vm}?`,
  lost: `The backup of ${moment(created)} is permanently deleted from repository ${repository}.`,
  act: "Delete",
  done: `Backup of ${vm} deleted`,
  type: vm,
  work: () =>
    completed(
      client.DELETE("/api/v1/cluster/repositories/{repository}/backups/{backup}", {
        params: { path: { repository, backup } },
      }),
    ),
});

/** The backups of one VM, or of all. */
export function Backups({ cluster, vm }: { cluster: Cluster; vm?: string }) {
  const operator = useMayAct("operator");
  const administrator = useMayAct("administrator");
  const { dialog, open, ask, onClose } = useDialog();
  const pools = usePools().data;
  const enabled = Boolean(pools?.some(({ repositories, error }) => error || repositories.length));
  const granted = pools?.find(({ name }) => vm && name === poolOf(cluster, vm))?.repositories ?? [];
  const backups = api.useQuery("get", "/api/v1/cluster/vm-backups", { params: { query: { vm } } }, { enabled });
  const actions = (backup: Backup) => [
    { title: "Restore", onClick: () => open(<Restore cluster={cluster} backup={backup} onClose={onClose} />) },
    {
      title: "Restore files",
      onClick: () =>
        open(
          <FileBrowser
            source={{ vm: backup.vm, backup: backup.id, repository: backup.repository }}
            onClose={onClose}
          />,
        ),
    },
    { title: "Prove", onClick: () => open(<Prove backup={backup} onClose={onClose} />) },
    { title: "Delete", isDanger: true, onClick: () => ask(deletion(backup)) },
  ];
  return (
    <Section
      title="Backups"
      actions={
        operator &&
        vm &&
        granted.length > 0 && (
          <Button
            variant="secondary"
            onClick={() => open(<BackUp role={vm} repositories={granted} onClose={onClose} />)}
          >
            Back up now
          </Button>
        )
      }
    >
      {pools && !enabled ? (
        <Nothing title="No backup repository">
          In a site, add one on the <a href="#/site">Site</a> page. Otherwise create a repository on the SAN under
          Backups, then edit the pool under Storage pools and select it.
        </Nothing>
      ) : (
        <Answered of={backups}>
          {(backups) => (
            <Listing
              label="backups"
              rows={[...backups].reverse()}
              keyOf={({ repository, id }) => `${repository} ${id}`}
              columns={[
                {
                  title: "VM",
                  by: ({ vm, renamed_to }) => renamed_to ?? vm,
                  cell: ({ vm, renamed_to }) => (renamed_to ? `${renamed_to} (was ${vm})` : vm),
                },
                { title: "Created", by: ({ created }) => created, cell: ({ created }) => moment(created) },
                { title: "Consistency", cell: ({ consistency }) => labelOf(consistency) },
                { title: "Repository", cell: ({ repository }) => repository },
                { title: "Size", cell: ({ size }) => bytes(size) },
                { title: "Added data", cell: ({ stored_bytes }) => bytes(stored_bytes) },
              ]}
              actions={administrator ? actions : undefined}
              empty={
                vm ? (
                  <a href="#/vm-backups">Schedule regular backups.</a>
                ) : (
                  "Create a schedule, or back up a VM on its page."
                )
              }
            />
          )}
        </Answered>
      )}
      {dialog}
    </Section>
  );
}

function BackUp({ role, repositories, onClose }: { role: string; repositories: string[]; onClose: () => void }) {
  const { values: body, bind } = useForm({ repository: repositories[0] ?? "", full: false });
  return (
    <JobDialog
      title={`Back up ${role}`}
      about="The VM keeps running. The guest agent, if installed, briefly freezes its file systems."
      save="Back up"
      onSave={(run) =>
        run(client.POST("/api/v1/cluster/machines/{role}/backups", { params: { path: { role } }, body }))
      }
      onClose={onClose}
    >
      <SelectField label="Repository" {...bind("repository")} options={optionsOf(repositories)} />
      <CheckField label="Read all data instead of only the changed blocks" {...bind("full")} />
    </JobDialog>
  );
}

function Restore({ cluster, backup, onClose }: { cluster: Cluster; backup: Backup; onClose: () => void }) {
  const { id, repository, created } = backup;
  const vm = backup.renamed_to ?? backup.vm;
  const pools = (usePools().data ?? [])
    .filter(({ repositories }) => repositories.includes(repository))
    .map(({ name }) => name);
  const bridges = bridgesOf(cluster);
  const { values, bind, change } = useForm({
    name: wrongName(vm, cluster) ? `${vm}-restored` : vm,
    pool: pools[0] ?? "",
    bridges: [] as { from: string; to: string }[],
    new_identity: false,
    disconnected: false,
    start: false,
  });
  const wrong = wrongName(values.name, cluster);
  const body = {
    ...values,
    backup: id,
    repository,
    bridges: Object.fromEntries(values.bridges.map(({ from, to }) => [from.trim(), to])),
  };
  return (
    <JobDialog
      title={`Restore ${vm}`}
      about={`Creates a VM on new disks from the backup of ${moment(created)}.`}
      save="Restore"
      wrong={!values.name || Boolean(wrong) || values.bridges.some(({ from }) => !from)}
      onSave={(run) => run(client.POST("/api/v1/cluster/vm-backups/restore", { body }))}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} wrong={wrong} required />
      <SelectField label="Pool" {...bind("pool")} options={optionsOf(pools)} />
      <Rows
        one="Bridge mapping"
        rows={values.bridges}
        onChange={(bridges) => change({ bridges })}
        fresh={{ from: "", to: bridges[0] ?? "" }}
        fields={(row, change) => (
          <>
            <TextField label="Bridge in the backup" {...binder(row, change)("from")} required />
            <SelectField label="Bridge in this cluster" {...binder(row, change)("to")} options={optionsOf(bridges)} />
          </>
        )}
      />
      <CheckField
        label="Generate a new UUID and MAC addresses"
        help="This is automatic if the original VM is still in the cluster."
        {...bind("new_identity")}
      />
      <CheckField
        label="Disconnect the NICs"
        help="The guest may have the same host name and IP address as its original."
        {...bind("disconnected")}
      />
      <CheckField label="Start the VM" {...bind("start")} />
    </JobDialog>
  );
}
