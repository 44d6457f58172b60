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

export const deleteBackups = (repository: string, backups: Backup[], freeNow = false) =>
  answerOf(
    client.POST("/api/v1/repositories/{repository}/prune", {
      params: { path: { repository } },
      body: { backups: backups.map(({ id }) => id), free_now: freeNow },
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

export function Repair({ repository, onClose }: Props) {
  const [full, setFull] = useState(true);
  const [accept, setAccept] = useState(false);
  const request = { params: { path: { repository } }, body: { quick: !full, accept_loss: accept } };
  return (
    <FormDialog
      title={`Repair repository ${repository}`}
      about="Recovers the intact data and rebuilds the index. Run a backup first: it stores damaged data again."
      save="Repair"
      onSave={() => answerOf(client.POST("/api/v1/repositories/{repository}/repair", request)).then(watch)}
      onClose={onClose}
    >
      <CheckField label="Read all data" help="Required to clear reported damage." value={full} onChange={setFull} />
      <CheckField
        label="Accept the loss of backups"
        help="Forgets missing backups, and permanently deletes incomplete backups of devices that also have a complete one."
        value={accept}
        onChange={setAccept}
      />
    </FormDialog>
  );
}

export function Restore({ repository, backup, onClose }: Props & { backup: Backup }) {
  const administrator = useMay("administrator");
  const [name, setName] = useState(`${backup.device}-restored`);
  const [path, setPath] = useState("");
  const [identity, setIdentity] = useState(false);
  const [inPlace, setInPlace] = useState(false);
  const [salvage, setSalvage] = useState(false);
  const target = inPlace ? { in_place: true } : { name: name.trim(), keep_identity: identity };
  const body = { backup: backup.id, path: path.trim() || undefined, salvage, ...target };
  const params = { path: { repository } };
  return (
    <FormDialog
      title={`Restore backup ${shortId(backup)}`}
      about={
        inPlace
          ? `Replaces the data of ${backup.device} with its data from ${moment(backup.created)}. Log out its initiators first.`
          : `Creates a new device with the data of ${backup.device} from ${moment(backup.created)}. To give initiators access, add it to a target as a LUN.`
      }
      save="Restore"
      wrong={!inPlace && !name.trim()}
      onSave={() =>
        once((headers) => client.POST("/api/v1/repositories/{repository}/restore", { params, body, headers })).then(
          watch,
        )
      }
      onClose={onClose}
    >
      {administrator && (
        <CheckField
          label="Replace the existing device"
          help="The device keeps its identity, LUNs and schedules. Its previous image file is kept."
          value={inPlace}
          onChange={setInPlace}
        />
      )}
      {!inPlace && <TextField label="New device name" value={name} onChange={setName} required />}
      {administrator && (
        <TextField
          label="Image file"
          value={path}
          onChange={setPath}
          help="An absolute path. Default: beside the original image, or in the default image directory."
        />
      )}
      <CheckField
        label="Salvage a damaged backup"
        help="Lost ranges read as zeros. The result lists them."
        value={salvage}
        onChange={setSalvage}
      />
      {!inPlace && (
        <CheckField
          label="Keep the serial number and NAA identifier"
          help="Possible only if the original device no longer exists."
          value={identity}
          onChange={setIdentity}
        />
      )}
      {!inPlace && <DuplicateWarning device={backup.device} />}
    </FormDialog>
  );
}

/** Previews a retention policy, and then deletes exactly the backups that the preview returned. */
export function Prune({ repository, onClose }: Props) {
  const [keep, setKeep] = useState<Retention>({});
  const [freeNow, setFreeNow] = useState(false);
  const [preview, setPreview] = useState<{ keep: Retention; backups: Backup[] }>();
  const expiring = preview?.keep === keep ? preview.backups : undefined;
  const submit = async () => {
    if (expiring) return deleteBackups(repository, expiring, freeNow);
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
      <CheckField
        label="Skip the grace period"
        help="Otherwise, unused data is kept until a prune at least 20 hours later."
        value={freeNow}
        onChange={setFreeNow}
      />
      {expiring && <Deletions expiring={expiring.map((backup) => ({ ...backup, name: shortId(backup) }))} />}
    </FormDialog>
  );
}
