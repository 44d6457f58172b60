/** Dialogs that create, clone, roll back to and lock a snapshot. */

import { Alert } from "@patternfly/react-core";
import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf, once } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, TextField } from "../../parts/fields";
import { watch } from "../../parts/tasks";
import { bytes, moment } from "../../parts/words";
import { DevicesField, useCost } from "./devices";

export type Snapshot = Schemas["SnapshotInfo"];

interface Props {
  snapshot: Snapshot;
  onClose: () => void;
}

export const paramsOf = ({ device, name }: Snapshot) => ({ path: { device, snapshot: name } });

export function Create({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState("");
  const [devices, setDevices] = useState<string[]>([]);
  const cost = useCost(devices);
  const body = { name: name.trim(), devices };
  return (
    <FormDialog
      title="Create snapshot"
      about="The devices stay online. Several devices are captured at the same instant, as a consistency group."
      save="Create snapshot"
      wrong={!body.name || devices.length === 0 || !cost.known}
      onSave={() => once((headers) => client.POST("/api/v1/snapshots", { body, headers })).then(watch)}
      onClose={onClose}
    >
      <TextField label="Name" value={name} onChange={setName} help="For example, `before-upgrade`." required />
      <DevicesField value={devices} onChange={setDevices} />
      {cost.notes}
    </FormDialog>
  );
}

export const DuplicateWarning = ({ device }: { device: string }) => (
  <Alert isInline variant="warning" title="Duplicate disk signatures">
    {`The new device has the disk signatures and file system UUIDs of ${device}. A host that sees both can confuse them.`}
  </Alert>
);

export function Clone({ snapshot, readOnly, onClose }: Props & { readOnly: boolean }) {
  const [name, setName] = useState(`${snapshot.device}-${snapshot.name}`);
  const request = { params: paramsOf(snapshot), body: { name: name.trim(), read_only: readOnly } };
  const save = () =>
    once((headers) => client.POST("/api/v1/devices/{device}/snapshots/{snapshot}/clone", { ...request, headers })).then(
      watch,
    );
  return (
    <FormDialog
      title={readOnly ? `Serve snapshot ${snapshot.name} read-only` : `Clone snapshot ${snapshot.name}`}
      about={`Creates an independent ${readOnly ? "read-only" : "writable"} device. To give initiators access, add it to a target as a LUN.`}
      save="Create device"
      wrong={!name.trim()}
      onSave={save}
      onClose={onClose}
    >
      <TextField
        label="New device name"
        value={name}
        onChange={setName}
        help={snapshot.method === "copy" && `The device is a full copy of up to ${bytes(snapshot.size)}.`}
        required
      />
      <DuplicateWarning device={snapshot.device} />
    </FormDialog>
  );
}

export function Rollback({ snapshot, onClose }: Props) {
  const { device, name, created } = snapshot;
  const [typed, setTyped] = useState("");
  const cost = useCost([device]);
  const others = snapshot.group.filter((member) => member !== device);
  const params = paramsOf(snapshot);
  return (
    <FormDialog
      title={`Roll back ${device} to ${name}?`}
      about={`The device returns to its data of ${moment(created)}. A safety snapshot keeps the current data. Log out all initiators first.`}
      save="Roll back"
      wrong={typed !== device}
      onSave={() =>
        answerOf(client.POST("/api/v1/devices/{device}/snapshots/{snapshot}/rollback", { params })).then(watch)
      }
      onClose={onClose}
    >
      {cost.notes}
      {others.length > 0 && (
        <Alert isInline variant="warning" title={`To keep the group consistent, also roll back ${others.join(", ")}`} />
      )}
      <TextField label={`Type ${device} to confirm`} value={typed} onChange={setTyped} />
    </FormDialog>
  );
}

export function Lock({ snapshot, onClose }: Props) {
  const [date, setDate] = useState("");
  const [confirmed, setConfirmed] = useState(false);
  const until = new Date(`${date}T00:00`);
  const isFuture = until.getTime() > Date.now();
  const save = () =>
    answerOf(
      client.PUT("/api/v1/devices/{device}/snapshots/{snapshot}/lock", {
        params: paramsOf(snapshot),
        body: { until: until.toISOString() },
      }),
    );
  return (
    <FormDialog
      title={`Lock snapshot ${snapshot.name}`}
      about={`Until the lock ends, no user can delete the snapshot or device ${snapshot.device}, even if the disk fills up.`}
      save="Lock"
      wrong={!isFuture || !confirmed}
      onSave={save}
      onClose={onClose}
    >
      <TextField
        label="Locked until"
        type="date"
        value={date}
        onChange={setDate}
        wrong={date !== "" && !isFuture && "Enter a date in the future."}
        help="The lock ends at the start of this day, in your time zone."
        required
      />
      <CheckField
        label="I understand that the lock cannot be shortened or removed"
        value={confirmed}
        onChange={setConfirmed}
      />
    </FormDialog>
  );
}
