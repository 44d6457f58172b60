/** The disks, CD-ROM drives and NICs of a VM. */

import { Button } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { client, type Schemas } from "../../api/client";
import type { Question } from "../../parts/dialog";
import { completed, useDialog } from "../../parts/job";
import { labelOf } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { Section } from "../../parts/section";
import { type Cluster, useMayAct } from "../cluster/acts";
import { ResizeDisk } from "../storage/dialogs";
import { optionalBytes, usePools } from "../storage/shared";
import { AddDisk, type Card, ChangeDisc, LimitDisk, MoveDisk, NicDialog } from "./device-dialogs";

interface Props {
  cluster: Cluster;
  vm: Schemas["MachineView"];
}

const DRIVE_NUMBERS = [...Array(16).keys()];

export function drivesOf({ machine, disks }: Props["vm"]) {
  const drives = machine.drives.map(({ number, bus, on, limits }, index) => ({
    number,
    bus,
    limits,
    disk: disks[index] ?? on,
  }));
  for (const number of machine["empty-cdroms"] ?? [])
    if (!drives.some((drive) => drive.number === number))
      drives.push({ number, bus: "optical", disk: "", limits: undefined });
  return drives.sort((a, b) => a.number - b.number);
}

const diskRemoval = (role: string, disk: string): Question => ({
  title: `Remove disk ${disk} from ${role}?`,
  lost: "Unmount the disk in the guest first. It stays a cluster disk and keeps its data.",
  act: "Remove",
  done: `Disk ${disk} removed from ${role}`,
  work: () =>
    completed(client.DELETE("/api/v1/cluster/machines/{role}/disks/{disk}", { params: { path: { role, disk } } })),
});

export function Drives({ cluster, vm }: Props) {
  const administrator = useMayAct("administrator");
  const { dialog, open, ask, onClose } = useDialog();
  const pooled = new Map(
    cluster.disks.flatMap(({ name, pool, size }) => (pool && size ? [[name, { name, pool, size }]] : [])),
  );
  const pools = usePools().data ?? [];
  const drives = drivesOf(vm);
  const common = { role: vm.role, onClose };
  const freePort = DRIVE_NUMBERS.find((port) => drives.every(({ number }) => number !== port));
  const actions = ({ number, bus, disk, limits }: (typeof drives)[number]): IAction[] => {
    if (bus === "optical")
      return [{ title: "Change disc", onClick: () => open(<ChangeDisc {...common} number={number} current={disk} />) }];
    const own = pooled.get(disk);
    return [
      {
        title: "Resize",
        isDisabled: !own,
        onClick: () => open(own && <ResizeDisk disk={own} vm={vm.role} onClose={onClose} />),
      },
      { title: "Limit I/O", onClick: () => open(<LimitDisk {...common} disk={disk} limits={limits} />) },
      {
        title: "Move to another pool",
        isDisabled: pools.every(({ name }) => name === own?.pool),
        onClick: () => open(<MoveDisk {...common} disk={disk} from={own?.pool} />),
      },
      { title: "Remove", isDanger: true, onClick: () => ask(diskRemoval(vm.role, disk)) },
    ];
  };
  return (
    <Section
      title="Disks"
      actions={
        administrator && (
          <>
            {!vm.node && freePort !== undefined && (
              <Button variant="secondary" onClick={() => open(<ChangeDisc {...common} number={freePort} current="" />)}>
                Add CD-ROM
              </Button>
            )}
            <Button variant="secondary" onClick={() => open(<AddDisk {...common} cluster={cluster} vm={vm} />)}>
              Add disk
            </Button>
          </>
        )
      }
    >
      <Listing
        label="disks"
        rows={drives}
        keyOf={({ number }) => number}
        columns={[
          { title: "Drive", cell: ({ number }) => number },
          { title: "Disk", cell: ({ disk }) => disk || "No disc" },
          { title: "Bus", cell: ({ bus }) => labelOf(bus) },
          { title: "Size", cell: ({ disk }) => optionalBytes(pooled.get(disk)?.size, "") },
          { title: "Pool", cell: ({ disk }) => pooled.get(disk)?.pool },
          {
            title: "Limits",
            cell: ({ limits }) =>
              [limits?.iops && `${limits.iops} IOPS`, limits?.bandwidth && `${optionalBytes(limits.bandwidth)}/s`]
                .filter(Boolean)
                .join(", "),
          },
        ]}
        actions={administrator ? actions : undefined}
        empty="This VM has nothing to boot from."
      />
      {dialog}
    </Section>
  );
}

const nicRemoval = (role: string, nic: string): Question => ({
  title: `Remove NIC ${nic} from ${role}?`,
  lost: "The guest loses its connections through this NIC.",
  act: "Remove",
  done: `NIC ${nic} removed from ${role}`,
  work: () =>
    completed(client.DELETE("/api/v1/cluster/machines/{role}/nics/{nic}", { params: { path: { role, nic } } })),
});

export function Nics({ cluster, vm }: Props) {
  const administrator = useMayAct("administrator");
  const { dialog, open, ask, onClose } = useDialog();
  const edit = (card?: Card) => open(<NicDialog cluster={cluster} role={vm.role} card={card} onClose={onClose} />);
  const actions = (card: Card) => [
    { title: "Change network", onClick: () => edit(card) },
    { title: "Remove", isDanger: true, onClick: () => ask(nicRemoval(vm.role, String(card.number))) },
  ];
  return (
    <Section
      title="NICs"
      actions={
        administrator && (
          <Button variant="secondary" onClick={() => edit()}>
            Add NIC
          </Button>
        )
      }
    >
      <Listing
        label="NICs"
        rows={vm.machine.cards ?? []}
        keyOf={({ number }) => number}
        columns={[
          { title: "NIC", cell: ({ number }) => number },
          { title: "Bridge", cell: ({ bridge, disconnected }) => (disconnected ? `${bridge} (disconnected)` : bridge) },
          { title: "VLAN", cell: ({ vlan }) => vlan ?? "None" },
          { title: "Model", cell: ({ model }) => labelOf(model ?? "virtio") },
          { title: "MAC address", cell: ({ address }) => <span className="exact">{address}</span> },
        ]}
        actions={administrator ? actions : undefined}
        empty="This VM is accessible only through its consoles."
      />
      {dialog}
    </Section>
  );
}
