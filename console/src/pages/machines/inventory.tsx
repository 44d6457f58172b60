/** The name, notes and tags of a VM. */

import { Label, LabelGroup } from "@patternfly/react-core";
import { useState } from "react";
import { useLocation } from "wouter";
import { client, type Schemas } from "../../api/client";
import { LinesField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { JobDialog } from "../../parts/job";
import { listOf } from "../../parts/words";

type Vm = Schemas["MachineView"];

interface Props {
  vm: Vm;
  onClose: () => void;
}

/** The words that select VMs by a tag. */
export const tagWords = (vms: Vm[]) =>
  [...new Set(vms.flatMap(({ tags }) => tags ?? []))].sort().map((tag) => `tag:${tag}`);

export const tagsOf = ({ tags }: Vm) =>
  tags && (
    <LabelGroup aria-label="Tags">
      {tags.map((tag) => (
        <Label key={tag} isCompact>
          {tag}
        </Label>
      ))}
    </LabelGroup>
  );

export const label = (role: string, body: Schemas["LabelVm"]) =>
  client.PATCH("/api/v1/cluster/machines/{role}/labels", { params: { path: { role } }, body });

export function Rename({ vm: { role }, onClose }: Props) {
  const [typed, setTyped] = useState(role);
  const [, go] = useLocation();
  const name = typed.trim();
  const request = () =>
    client.POST("/api/v1/cluster/machines/{role}/rename", { params: { path: { role } }, body: { name } });
  return (
    <JobDialog
      title={`Rename ${role}`}
      about="The VM must be stopped or saved. It keeps its disks, snapshots, backups and schedules."
      save="Rename"
      wrong={!name || name === role}
      onSave={(run) =>
        run(request()).then(() => {
          onClose();
          go(`/${encodeURIComponent(name)}`);
        })
      }
      onClose={onClose}
    >
      <TextField label="Name" value={typed} onChange={setTyped} required />
    </JobDialog>
  );
}

export function NotesAndTags({ vm: { role, notes = "", tags = [] }, onClose }: Props) {
  const { values, bind } = useForm({ notes, tags: tags.join(", ") });
  const typed = listOf(values.tags);
  // Only the differences are sent, so the changes of another user stay.
  const body = {
    notes: values.notes === notes ? undefined : values.notes,
    add_tags: typed.filter((tag) => !tags.includes(tag)),
    remove_tags: tags.filter((tag) => !typed.includes(tag)),
  };
  return (
    <JobDialog
      title={`Notes and tags of ${role}`}
      save="Save"
      onSave={(run) => run(label(role, body))}
      onClose={onClose}
    >
      <TextField
        label="Tags"
        {...bind("tags")}
        placeholder="production, web"
        help="Schedules and bulk actions can select VMs by tag."
      />
      <LinesField label="Notes" {...bind("notes")} help="All users can read them." />
    </JobDialog>
  );
}
