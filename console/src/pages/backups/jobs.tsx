/** Dialogs that start a backup, verification, restore or prune job. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf, once } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { useMay } from "../../parts/session";
import { watch } from "../../parts/tasks";
import { moment, some } from "../../parts/words";
import { Deletions, type Retention, RetentionFields } from "../schedules/retention";
import { DevicesField } from "../snapshots/devices";
import { DuplicateWarning } from "../snapshots/dialogs";

export type Backup = Schemas["BackupInfo"];

interface Props {
  repository: string;
  onClose: () => void;
}

/** The ID as restic shows it. */
export const shortId = (backup: Backup) => backup.id.slice(0, 8);

export const deleteBackups = (repository: string, backups: Backup[]) =>
  answerOf(
    client.POST("/api/v1/repositories/{repository}/prune", {
      params: { path: { repository } },
      body: { backups: backups.map(({ id }) => id) },
    }),
  ).then(watch);

export function Run({ repository: initial, repositories, onClose }: Props & { repositories: string[] }) {
  const [repository, setRepository] = useState(initial);
  const [devices, setDevices] = useState<string[]>([]);
  const [full, setFull] = useState(false);
  const request = { params: { path: { repository } }, body: { devices, full } };
  return (
    <FormDialog
      title="Run backup"
      about="The devices stay online. Several devices are captured at the same instant, as a consistency group."
      save="Run backup"
      wrong={devices.length === 0}
      onSave={() =>
        once((headers) => client.POST("/api/v1/repositories/{repository}/backups", { ...request, headers })).then(watch)
      }
      onClose={onClose}
    >
      <SelectField
        label="Repository"
        value={repository}
        onChange={setRepository}
        options={repositories.map((name) => [name, name])}
      />
      <DevicesField value={devices} onChange={setDevices} />
      <CheckField
        label="Read all data"
        help="By default, a backup reads the blocks that changed since the previous backup."
        value={full}
        onChange={setFull}
      />
    </FormDialog>
  );
}

export function Verify({ repository, onClose }: Props) {
  const [full, setFull] = useState(true);
  const [restore, setRestore] = useState(false);
  const request = { params: { path: { repository } }, body: { quick: !full, test_restore: restore } };
  return (
    <FormDialog
      title={`Verify repository ${repository}`}
      save="Verify"
      onSave={() => answerOf(client.POST("/api/v1/repositories/{repository}/verify", request)).then(watch)}
      onClose={onClose}
    >
      <CheckField
        label="Read all data"
        help="Otherwise, only the structure of the repository is checked."
        value={full}
        onChange={setFull}
      />
      <CheckField
        label="Test restore"
        help="Restores the newest backup of each device and discards the data."
        value={restore}
        onChange={setRestore}
      />
    </FormDialog>
  );
}

export function Restore({ repository, backup, onClose }: Props & { backup: Backup }) {
  const administrator = useMay("administrator");
  const [name, setName] = useState(`${backup.device}-restored`);
  const [path, setPath] = useState("");
  const [identity, setIdentity] = useState(false);
  const body = { backup: backup.id, name: name.trim(), path: path.trim() || undefined, keep_identity: identity };
  const params = { path: { repository } };
  return (
    <FormDialog
      title={`Restore backup ${shortId(backup)}`}
      about={`Creates a new device with the data of ${backup.device} from ${moment(backup.created)}. To give initiators access, add it to a target as a LUN.`}
      save="Restore"
      wrong={!body.name}
      onSave={() =>
        once((headers) => client.POST("/api/v1/repositories/{repository}/restore", { params, body, headers })).then(
          watch,
        )
      }
      onClose={onClose}
    >
      <TextField label="New device name" value={name} onChange={setName} required />
      {administrator && (
        <TextField
          label="Image file"
          value={path}
          onChange={setPath}
          help="An absolute path. Default: beside the original image, or in the default image directory."
        />
      )}
      <CheckField
        label="Keep the serial number and NAA identifier"
        help="Possible only if the original device no longer exists."
        value={identity}
        onChange={setIdentity}
      />
      <DuplicateWarning device={backup.device} />
    </FormDialog>
  );
}

/** Previews a retention policy, and then deletes exactly the backups that the preview returned. */
export function Prune({ repository, onClose }: Props) {
  const [keep, setKeep] = useState<Retention>({});
  const [preview, setPreview] = useState<{ keep: Retention; backups: Backup[] }>();
  const expiring = preview?.keep === keep ? preview.backups : undefined;
  const submit = async () => {
    if (expiring) return deleteBackups(repository, expiring);
    const request = { params: { path: { repository } }, body: { keep } };
    setPreview({
      keep,
      backups: await answerOf(client.POST("/api/v1/repositories/{repository}/prune/preview", request)),
    });
    return false;
  };
  const action = expiring?.length ? `Delete ${some(expiring.length, "backup")}` : "Free unused space";
  return (
    <FormDialog
      title={`Prune repository ${repository}`}
      about="Permanently deletes the backups of each device that no rule keeps, and frees unused space. Without rules, all backups are kept."
      save={expiring ? action : "Preview"}
      onSave={submit}
      onClose={onClose}
    >
      <RetentionFields keep={keep} onChange={setKeep} />
      {expiring && <Deletions expiring={expiring.map((backup) => ({ ...backup, name: shortId(backup) }))} />}
    </FormDialog>
  );
}
