/** Dialogs that change the devices of a running or stopped VM. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { optionsOf, useForm } from "../../parts/form";
import { JobDialog } from "../../parts/job";
import type { Cluster } from "../cluster/acts";
import { IsoField } from "../storage/iso";
import { diskSize, freeDisks, PoolField, poolOf, SizeField, usePool } from "../storage/shared";
import { cardOf, isNic, NicFields, newNic, nicOf } from "./nic";
import { BUSES } from "./steps";

export type Card = NonNullable<Schemas["MachineView"]["machine"]["cards"]>[number];

interface Props {
  role: string;
  onClose: () => void;
}

export function AddDisk({ cluster, role, vm, onClose }: Props & { cluster: Cluster; vm: Schemas["MachineView"] }) {
  const running = Boolean(vm.node);
  const emulated = vm.machine.drives.find(({ bus }) => bus === "sata" || bus === "ide");
  const { values, bind } = useForm({
    disk: "",
    size: "",
    pool: poolOf(cluster, role),
    bus: String(emulated && !running ? emulated.bus : "virtio"),
  });
  const free = freeDisks(cluster);
  const [disk, size, pool] = [values.disk, diskSize(values.size), usePool(values.pool)];
  const body = { ...(disk ? { disk } : { size, pool }), bus: values.bus as Schemas["VirtualBus"] };
  return (
    <JobDialog
      title={`Add disk to ${role}`}
      about={running ? "A running VM gets a VirtIO disk, for which Windows needs drivers." : undefined}
      save="Add disk"
      wrong={!disk && !size}
      onSave={(run) => run(client.POST("/api/v1/cluster/machines/{role}/disks", { params: { path: { role } }, body }))}
      onClose={onClose}
    >
      <SelectField
        label="Disk"
        {...bind("disk")}
        options={[["", pool ? "Create a new disk" : "Select a cluster disk"], ...optionsOf(free)]}
      />
      {!disk && pool && <SizeField {...bind("size")} />}
      {!disk && pool && <PoolField {...bind("pool")} />}
      {!running && <SelectField label="Disk bus" {...bind("bus")} options={BUSES} />}
    </JobDialog>
  );
}

export function MoveDisk({ role, disk, from, onClose }: Props & { disk: string; from?: string }) {
  const { values, bind } = useForm({ pool: "", keep_source: false });
  const request = { params: { path: { role, disk } }, body: { ...values, pool: usePool(values.pool, from) ?? "" } };
  return (
    <JobDialog
      title={`Move disk ${disk}`}
      about="A running VM keeps running, but cannot migrate until the move ends. Snapshots stay with the old copy, so the VM can no longer be rolled back to them. Backups need a repository in the new pool."
      save="Move"
      onSave={(run) => run(client.POST("/api/v1/cluster/machines/{role}/disks/{disk}/move", request))}
      onClose={onClose}
    >
      <PoolField {...bind("pool")} except={from} />
      <CheckField
        label="Keep the old copy"
        help="It is always kept if it has snapshots or is not in a pool."
        {...bind("keep_source")}
      />
    </JobDialog>
  );
}

export function LimitDisk({ role, disk, limits, onClose }: Props & { disk: string; limits?: Schemas["DiskLimits"] }) {
  const { values, bind } = useForm({
    iops: String(limits?.iops || ""),
    bandwidth: String((limits?.bandwidth ?? 0) / 2 ** 20 || ""),
  });
  const body = { iops: Number(values.iops), bandwidth: Math.round(Number(values.bandwidth) * 2 ** 20) };
  return (
    <JobDialog
      title={`Limit disk ${disk}`}
      about="The limits count reads and writes together, and apply at once."
      save="Save"
      wrong={!Object.values(body).every((limit) => Number.isInteger(limit) && limit >= 0)}
      onSave={(run) =>
        run(
          client.PATCH("/api/v1/cluster/machines/{role}/disks/{disk}/limits", {
            params: { path: { role, disk } },
            body,
          }),
        )
      }
      onClose={onClose}
    >
      <TextField label="IOPS" {...bind("iops")} placeholder="No limit" />
      <TextField label="MiB per second" {...bind("bandwidth")} placeholder="No limit" />
    </JobDialog>
  );
}

export function ChangeDisc({ role, number, current, onClose }: Props & { number: number; current: string }) {
  const [disk, setDisk] = useState(current);
  const request = { params: { path: { role } }, body: { number, disk: disk || undefined } };
  return (
    <JobDialog
      title={`CD-ROM drive ${number} of ${role}`}
      save="Save"
      onSave={(run) => run(client.PUT("/api/v1/cluster/machines/{role}/cdrom", request))}
      onClose={onClose}
    >
      <IsoField label="ISO image" help="Upload more images in the ISO library." value={disk} onChange={setDisk} />
    </JobDialog>
  );
}

export function NicDialog({ cluster, role, card, onClose }: Props & { cluster: Cluster; card?: Card }) {
  const { values, change } = useForm(card ? nicOf(card) : newNic(cluster));
  const body = cardOf(values);
  const request = () =>
    card
      ? client.PATCH("/api/v1/cluster/machines/{role}/nics/{nic}", {
          params: { path: { role, nic: String(card.number) } },
          body: { bridge: body.bridge, vlan: body.vlan ?? 0, disconnected: values.disconnected },
        })
      : client.POST("/api/v1/cluster/machines/{role}/nics", { params: { path: { role } }, body });
  return (
    <JobDialog
      title={card ? `NIC ${card.number} of ${role}` : `Add NIC to ${role}`}
      save={card ? "Save" : "Add NIC"}
      wrong={!isNic(values)}
      onSave={(run) => run(request())}
      onClose={onClose}
    >
      <NicFields cluster={cluster} nic={values} change={change} exists={Boolean(card)} />
    </JobDialog>
  );
}
