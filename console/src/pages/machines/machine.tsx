/** A virtual machine: how it is, where it runs, what is done with it. */

import { Alert, Button, Stack, StackItem } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { useState } from "react";
import { Link } from "wouter";
import { api, client, type Schemas } from "../../api/client";

import { Facts } from "../../parts/facts";
import { completed, useDialog } from "../../parts/job";
import { Section } from "../../parts/section";
import { Answered, Nothing } from "../../parts/trouble";
import { VmUsage } from "../../parts/usage";
import { View } from "../../parts/view";
import { bytes } from "../../parts/words";
import { type Asked, type Cluster, machineOf, useMayAct } from "../cluster/acts";
import { startsAfter, stateOf, useActions } from "../cluster/roles";
import { Actions, EventsOf, Part } from "../cluster/shown";
import { VmTasks } from "../storage/shared";
import { Backups } from "../vm-backups/backups";
import { VmSnapshots } from "../vm-backups/snapshots";
import { Change } from "./change";
import { Drives, Nics } from "./devices";
import { tagsOf } from "./inventory";
import { ownDisks, useLifecycle } from "./lifecycle";
import { Move } from "./move";
import { CallOff, MoveProgress, Moves } from "./moves";
import { Pending } from "./pending";
import { usePower } from "./power";

type Machine = Schemas["MachineView"];
type RoleText = Schemas["RoleText"];

const GUEST = {
  running: "Running",
  paused: "Paused by a user",
  waits: "Temporarily paused",
  failed: "Failed: check the console",
} as const;

const TRANSPORT = { "vhost-user": "vhost-user", nbd: "NBD", iscsi: "QEMU's iSCSI" } as const;

/** The cluster disk that a resource of a role is. */
function diskOf({ resources }: RoleText, on: string): string {
  const kind = resources[on]?.kind;
  return kind?.type === "disk" ? kind.disk : on;
}

/** The latest hardware revision. */
const HARDWARE = 3;

function useUpgrade(ask: Asked) {
  const administrator = useMayAct("administrator");
  return ({ name, role }: Schemas["RoleView"]): IAction[] => {
    if (!administrator || (machineOf(role)?.hardware ?? 0) >= HARDWARE) return [];
    const question = {
      title: `Upgrade the hardware of ${name}?`,
      lost: "After the VM's next start, you can add and remove disks and NICs while it runs, and virtio NICs have several queues. The guest may detect its devices as new.",
      act: "Upgrade",
      done: `${name} gets the new hardware at its next start`,
      work: () =>
        completed(client.POST("/api/v1/cluster/machines/{role}/upgrade", { params: { path: { role: name } } })),
    };
    return [{ title: "Upgrade hardware", onClick: () => ask(question) }];
  };
}

export function MachinePage({ cluster, name }: { cluster: Cluster; name: string }) {
  const dialogs = useDialog();
  const lifecycle = useLifecycle(cluster, dialogs);
  const upgrade = useUpgrade(dialogs.ask);
  const operator = useMayAct("operator");
  const administrator = useMayAct("administrator");
  const [moving, setMoving] = useState(false);
  const [changing, setChanging] = useState(false);
  const roleActions = useActions(cluster, dialogs.ask, {
    move: () => setMoving(true),
    change: () => setChanging(true),
  });
  const wishes = usePower(name, dialogs.ask);
  const at = { params: { path: { role: name } } };
  const machine = api.useQuery("get", "/api/v1/cluster/machines/{role}", at, { refetchInterval: 1000 });
  const role = cluster.roles.find((role) => role.name === name);
  // A witness shows VMs too, but has no access to their history.
  const isNode = cluster.nodes.some((node) => node.name === cluster.told_by);
  const back = <Link href="/">Virtual machines</Link>;
  if (!role) {
    return (
      <View title={name} about={back}>
        <Nothing title="VM not found">The VM may have been deleted.</Nothing>
      </View>
    );
  }
  const runs = operator && machine.data?.node;
  const encoded = encodeURIComponent(name);
  return (
    <View
      title={name}
      about={back}
      actions={
        <>
          {runs && machine.data?.machine.screen && <To page={`${encoded}/screen`} title="Console" />}
          {runs && <To page={`${encoded}/serial`} title="Serial console" />}
          <Actions
            items={lifecycle(role, machine.data, [...wishes(machine.data), ...upgrade(role), ...roleActions(role)])}
          />
        </>
      }
    >
      <Answered of={machine}>
        {(machine) => (
          <Stack hasGutter>
            <VmTasks />
            <Part title="Summary">
              <Stand machine={machine} />
            </Part>
            {isNode && !machine.machine.template && (
              <StackItem>
                <VmUsage key={name} name={name} />
              </StackItem>
            )}
            <Section
              title="Hardware"
              actions={
                administrator && (
                  <Button variant="secondary" onClick={() => setChanging(true)}>
                    Edit hardware
                  </Button>
                )
              }
            >
              <Has machine={machine} role={role.role} />
            </Section>
            <Pending vm={machine} />
            <Drives cluster={cluster} vm={machine} />
            <Nics cluster={cluster} vm={machine} />
            {isNode && ownDisks(cluster, role).length > 0 && (
              <>
                <VmSnapshots role={name} />
                <Backups cluster={cluster} vm={name} />
              </>
            )}
            <Part title="Migration history">
              <Moves machine={name} />
            </Part>
            <Part title="Recent events">
              <EventsOf subject={name} />
            </Part>
          </Stack>
        )}
      </Answered>
      {moving && <Move role={role} onClose={() => setMoving(false)} />}
      {changing && (
        <Change
          isSaved={Boolean(machine.data?.saved)}
          cluster={cluster}
          name={name}
          onClose={() => setChanging(false)}
        />
      )}
      {dialogs.dialog}
    </View>
  );
}

const To = ({ page, title }: { page: string; title: string }) => (
  <Link href={`/${page}`} asChild>
    <Button component="a" variant="secondary">
      {title}
    </Button>
  </Link>
);

function Stand({ machine }: { machine: Machine }) {
  const operator = useMayAct("operator");
  const { guest, untold, waits } = machine;
  return (
    <>
      <Facts
        facts={[
          ["Status", machine.machine.template ? "Template" : stateOf(machine)],
          ["Node", machine.node ?? "None"],
          ["Guest", guest ? GUEST[guest.state] : untold && `Unknown: ${untold}`],
          ["Tags", tagsOf(machine)],
          [
            "Notes",
            machine.notes && (
              <span key="notes" className="notes">
                {machine.notes}
              </span>
            ),
          ],
          ["Guest host name", guest?.inside?.name],
          ["Guest OS", guest?.inside?.system],
          ["IP addresses", guest?.inside?.addresses.join(", ")],
          ["Hypervisor", guest && `QEMU ${guest.qemu}, ${guest.accelerated ? "KVM" : "software emulation (no KVM)"}`],
          ...(guest?.["disk-paths"] ?? []).map((path): [string, string] => [
            `Path of disk ${path.disk}`,
            `${TRANSPORT[path.transport]} (${path.why})`,
          ]),
          ["Migrating to", !guest?.progress && machine.moves_to],
          ["Post-copy", machine.follows_from && `Receiving the remaining memory from ${machine.follows_from}`],
          ["Saved", machine.saved ? "Resumes at its next start" : undefined],
          ["Migration queued", waits && `${waits.to ? `To ${waits.to}: ` : ""}${waits.why}`],
        ]}
      />
      {machine.save_error && (
        <Alert isInline className="below" variant="warning" title="The VM's memory was not saved at its last stop">
          Cause: {machine.save_error}.
        </Alert>
      )}
      {guest?.progress && (
        <div className="below">
          <MoveProgress move={guest.progress} />
        </div>
      )}
      {operator && (machine.moves_to || waits?.to) && <CallOff machine={machine.role} />}
    </>
  );
}

function Has({ machine: { machine, role: name }, role }: { machine: Machine; role: RoleText }) {
  const { firmware, variables, tpm } = machine;
  const memoryOn = machine["memory-on"];
  return (
    <Facts
      facts={[
        ["vCPUs", machine.processors],
        ["CPU model", machine.model],
        ["Memory", bytes(machine.memory * 2 ** 20)],
        ["State disk", memoryOn && diskOf(role, memoryOn)],
        ["Firmware", firmware === "uefi" ? `UEFI${variables ? `, EFI disk ${diskOf(role, variables)}` : ""}` : "BIOS"],
        ["Secure Boot", machine["secure-boot"] && "Enabled"],
        ["TPM", tpm && `2.0, TPM disk ${diskOf(role, tpm)}`],
        ["Hyper-V enlightenments", machine.hyperv && "Enabled under KVM"],
        ["Private memory", machine["private-memory"] && "Enabled"],
        ["RTC", machine["local-time"] && "Local time"],
        ["Machine type", machine.kind],
        ["Boot order", machine.boot?.join(", ")],
        [
          "UUID",
          <span key="identity" className="exact">
            {machine.identity}
          </span>,
        ],
        ["Start after", startsAfter(role)],
        [
          "Placement and failover",
          <a key="role" href={`#/cluster/role/${encodeURIComponent(name)}`}>
            {`Role ${name}`}
          </a>,
        ],
      ]}
    />
  );
}
