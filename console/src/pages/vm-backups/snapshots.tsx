/** The snapshots of a VM or of one pool disk. */

import { Alert, Button } from "@patternfly/react-core";
import type { UseQueryResult } from "@tanstack/react-query";
import { type ReactNode, useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import type { Asked } from "../../parts/act";
import { Details } from "../../parts/details";
import { TextField } from "../../parts/fields";
import { FileBrowser } from "../../parts/files";
import { completed, JobDialog, useDialog } from "../../parts/job";
import { labelOf } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { Section } from "../../parts/section";
import type { Task } from "../../parts/task";
import { Answered } from "../../parts/trouble";
import { bytes, moment } from "../../parts/words";
import { useMayAct } from "../cluster/acts";

type Snapshot = Schemas["PoolSnapshot"];

export function VmSnapshots({ role }: { role: string }) {
  const params = { path: { role } };
  const at = (snapshot: string) => ({ params: { path: { role, snapshot } } });
  return (
    <Snapshots
      subject={`VM ${role}`}
      vm={role}
      notes={<VmNotes role={role} />}
      list={api.useQuery("get", "/api/v1/cluster/machines/{role}/snapshots", { params })}
      take={(name) => client.POST("/api/v1/cluster/machines/{role}/snapshots", { params, body: { name } })}
      rollBack={(name, query) =>
        client.POST("/api/v1/cluster/machines/{role}/snapshots/{snapshot}/rollback", {
          params: { ...at(name).params, query },
        })
      }
      remove={(name) => client.DELETE("/api/v1/cluster/machines/{role}/snapshots/{snapshot}", at(name))}
    />
  );
}

function VmNotes({ role }: { role: string }) {
  const estimates = api.useQuery(
    "get",
    "/api/v1/cluster/machines/{role}/snapshot-estimate",
    { params: { path: { role } } },
    { gcTime: 0 },
  );
  const copied = (estimates.data ?? []).reduce((sum, each) => sum + (each.method === "copy" ? each.bytes : 0), 0);
  return (
    <>
      <p>The guest agent, if installed, freezes the file systems. The VM's memory is not included.</p>
      {copied > 0 && (
        <Alert
          isInline
          variant="warning"
          title={`The snapshot copies ${bytes(copied)}. For instant snapshots, keep the pool on XFS.`}
        />
      )}
    </>
  );
}

export function DiskSnapshots({ disk }: { disk: string }) {
  const params = { path: { disk } };
  const at = (snapshot: string) => ({ params: { path: { disk, snapshot } } });
  return (
    <Snapshots
      subject={`disk ${disk}`}
      notes={<p>The snapshot is crash-consistent.</p>}
      list={api.useQuery("get", "/api/v1/cluster/disks/{disk}/snapshots", { params })}
      take={(name) => client.POST("/api/v1/cluster/disks/{disk}/snapshots", { params, body: { name } })}
      rollBack={(name, query) =>
        client.POST("/api/v1/cluster/disks/{disk}/snapshots/{snapshot}/rollback", {
          params: { ...at(name).params, query },
        })
      }
      remove={(name) => client.DELETE("/api/v1/cluster/disks/{disk}/snapshots/{snapshot}", at(name))}
    />
  );
}

interface Props extends Record<"take" | "remove", (name: string) => Asked<Task>> {
  rollBack: (name: string, query: { no_safety_snapshot: boolean }) => Asked<Task>;
  subject: string;
  vm?: string;
  notes: ReactNode;
  list: UseQueryResult<Snapshot[], unknown>;
}

function Snapshots(props: Props) {
  const { subject, vm, list, rollBack, remove } = props;
  const operator = useMayAct("operator");
  const administrator = useMayAct("administrator");
  const { dialog, open, ask, onClose } = useDialog();
  const actions = ({ name, created, problem }: Snapshot) => {
    const rollback = (discard: boolean) => ({
      title: `Roll back to ${name}?`,
      lost: `All changes to ${subject} since ${moment(created)} are ${discard ? "lost" : "undone, and kept in a safety snapshot"}. The VM or role must be stopped.`,
      act: "Roll back",
      done: `Rolled ${subject} back to ${name}`,
      type: name,
      work: () => completed(rollBack(name, { no_safety_snapshot: discard })),
    });
    const deletion = {
      title: `Delete snapshot ${name}?`,
      lost: `The snapshot is permanently deleted. The current data of ${subject} is kept.`,
      act: "Delete",
      done: `Snapshot ${name} deleted`,
      work: () => completed(remove(name)),
    };
    return [
      ...(administrator
        ? ["Roll back", "Roll back without safety snapshot"].map((title, index) => ({
            title,
            isDisabled: Boolean(problem),
            onClick: () => ask(rollback(index > 0)),
          }))
        : []),
      ...(administrator && vm
        ? [
            {
              title: "Restore files",
              onClick: () => open(<FileBrowser source={{ vm, snapshot: name }} onClose={onClose} />),
            },
          ]
        : []),
      { title: "Delete", isDanger: true, onClick: () => ask(deletion) },
    ];
  };
  return (
    <Section
      title="Snapshots"
      actions={
        operator && (
          <Button variant="secondary" onClick={() => open(<Take {...props} onClose={onClose} />)}>
            Take snapshot
          </Button>
        )
      }
    >
      <Answered of={list}>
        {(snapshots) => (
          <Listing
            label="snapshots"
            rows={[...snapshots].reverse()}
            keyOf={({ name, created }) => `${name} ${created}`}
            columns={[
              {
                title: "Name",
                by: ({ name }) => name,
                cell: ({ name, problem }) => (
                  <>
                    {name}
                    <Details lines={[problem]} />
                  </>
                ),
              },
              { title: "Created", by: ({ created }) => created, cell: ({ created }) => moment(created) },
              { title: "Consistency", cell: ({ consistency }) => labelOf(consistency) },
              { title: "Schedule", cell: ({ schedule }) => schedule ?? "None" },
            ]}
            actions={operator ? actions : undefined}
            empty="Take a snapshot before a risky change."
          />
        )}
      </Answered>
      {dialog}
    </Section>
  );
}

function Take({ subject, notes, take, onClose }: Props & { onClose: () => void }) {
  const [name, setName] = useState("");
  return (
    <JobDialog
      title={`Take snapshot of ${subject}`}
      save="Take snapshot"
      wrong={!name.trim()}
      onSave={(run) => run(take(name.trim()))}
      onClose={onClose}
    >
      <TextField label="Name" value={name} onChange={setName} placeholder="before-upgrade" required />
      {notes}
    </JobDialog>
  );
}
