/** The page of one device: its backing store, SCSI identity, cache and persistent reservations. */

import { Alert, Label, Stack } from "@patternfly/react-core";
import { useState } from "react";
import { Link, useLocation } from "wouter";
import { api, type Schemas } from "../../api/client";
import { Ask, type Question } from "../../parts/dialog";
import { Facts } from "../../parts/facts";
import { labelOf, yesNo } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { useMay } from "../../parts/session";
import { untilFull, useDeviceSpace } from "../../parts/space";
import { owners } from "../../parts/storage";
import { Answered } from "../../parts/trouble";
import { View } from "../../parts/view";
import { bytes, hitsOf } from "../../parts/words";
import { Actions, Part } from "../cluster/shown";
import { useActions } from "./actions";
import { Change } from "./change";

type Device = Schemas["DeviceView"];

const exact = (text?: string | null) => text && <span className="exact">{text}</span>;

export function State({ device: { live } }: { device: Device }) {
  if (!live) return <Label>Unknown</Label>;
  if (live.erasing && !live.erasing.failed) return <Label color="blue">{`Erasing, ${live.erasing.percent}%`}</Label>;
  if (live.state !== "ready") return <Label color="red">{labelOf(live.state)}</Label>;
  return live.notes?.length ? <Label color="orange">Ready, with warnings</Label> : <Label color="green">Ready</Label>;
}

/** Why the device is not ready, and its warnings. */
export const notesOf = ({ live }: Device) => [
  ...(live?.state === "not-ready" ? [live.reason] : []),
  ...(live?.notes ?? []),
];

/** With `short`, the target is named by the end of its IQN. */
export function LunOf({ device: { lun }, short }: { device: Device; short?: boolean }) {
  if (!lun) return "Not mapped";
  return (
    <Link href={`~/targets/at/${encodeURIComponent(lun.target)}`}>
      LUN {lun.number} of {short ? lun.target.split(":").pop() : exact(lun.target)}
    </Link>
  );
}

export function DevicePage({ name }: { name: string }) {
  const at = { params: { path: { device: name } } };
  const device = api.useQuery("get", "/api/v1/devices/{device}", at, { refetchInterval: 5000 });
  const operator = useMay("operator");
  const [, go] = useLocation();
  const [changing, setChanging] = useState<Device>();
  const [question, setQuestion] = useState<Question>();
  const actions = useActions(setChanging, setQuestion, () => go("/"));
  return (
    <View
      title={name}
      about={<Link href="/">All devices</Link>}
      actions={operator && device.data && <Actions items={actions(device.data)} />}
    >
      <Answered of={device}>
        {(device) => (
          <Stack hasGutter>
            {notesOf(device).map((note) => (
              <Alert key={note} isInline variant="warning" title={note} />
            ))}
            <Part title="Summary">
              <Summary device={device} />
            </Part>
            <Part title="Capacity">
              <Space name={name} />
            </Part>
            <Part title="Cache">
              <Cache device={device} />
            </Part>
            <Part title="Persistent reservations">
              <Reservations device={device} />
            </Part>
          </Stack>
        )}
      </Answered>
      {changing && <Change device={changing} onClose={() => setChanging(undefined)} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

function Summary({ device }: { device: Device }) {
  const { live } = device;
  return (
    <Facts
      facts={[
        ["Status", <State key="state" device={device} />],
        ["Type", labelOf(device.kind)],
        ["Size", live && bytes(live.size)],
        ["Path", "path" in device && exact(device.path)],
        ["RBD image", device.kind === "rbd" && exact(`${device.pool}/${device.image}`)],
        ["Serial number", exact(live?.serial)],
        ["NAA identifier", exact(live?.naa)],
        ["Mapped as", <LunOf key="lun" device={device} />],
        ["Provisioning", device.kind === "image" && labelOf(device.provisioning)],
        ["Block size", live && `${live.block_size} bytes`],
        ["Encrypted", yesNo(Boolean(device.encryption))],
        ["Removable", yesNo(device.removable || device.kind === "iso")],
        ["Read-only", "read_only" in device && yesNo(device.read_only)],
        ["Low-space warning", device.space_threshold ? `Below ${bytes(device.space_threshold)}` : undefined],
        ["Failover cluster", exact(live?.cluster?.id)],
      ]}
    />
  );
}

function Space({ name }: { name: string }) {
  const { device, fileSystem } = useDeviceSpace(name);
  if (!device) return "The device's space has not been measured yet.";
  const days = device.days_until_full;
  return (
    <Facts
      facts={[
        ["Provisioned", bytes(device.provisioned)],
        ["Used", bytes(device.used)],
        ["Free", bytes(device.free)],
        ["File system", fileSystem && `${fileSystem.mount_point} (${bytes(fileSystem.free)} free)`],
        ["File system full in", typeof days === "number" && untilFull(days)],
      ]}
    />
  );
}

function Cache({ device: { cache, live, asynchronous, queue_depth } }: { device: Device }) {
  const dirty = live?.cache === "write-back" && live.dirty_limit;
  return (
    <Facts
      facts={[
        ["Cache mode", labelOf(live?.cache ?? cache)],
        ["Dirty data", dirty ? `${bytes(live.dirty ?? 0)} of at most ${bytes(dirty)}` : undefined],
        ["Cache hit rate", live && hitsOf(live.counters.cache_hits, live.counters.cache_misses)],
        ["Queue depth", asynchronous ? queue_depth : 1],
      ]}
    />
  );
}

function Reservations({ device }: { device: Device }) {
  const reservations = device.live?.reservations;
  if (!reservations) return "Unknown until the service has opened the device.";
  const { kind, holder, persistent, registrations } = reservations;
  return (
    <>
      <Facts
        facts={[
          ["Reservation type", kind ?? "Not reserved"],
          ["Holder", kind && (exact(holder) || "All registrants")],
          ["Persists through power loss (APTPL)", yesNo(persistent)],
          ["Reservation owner", owners.find(([by]) => by === (device.reservations_by ?? "port"))?.[1]],
        ]}
      />
      <Listing
        label="registrations"
        rows={registrations}
        keyOf={String}
        columns={[
          { title: "Registered initiator", cell: ([initiator]) => exact(String(initiator)) },
          { title: "ISID", cell: ([, isid]) => exact(String(isid)) },
          { title: "Portal group", cell: ([, , group]) => String(group) },
        ]}
        empty="No initiator has registered a reservation key."
      />
    </>
  );
}
