/** Converts between a VM's definition and the fields of the hardware editor. */

import type { Schemas } from "../../api/client";
import { machineOf } from "../cluster/acts";
import { memoryText, sizeText } from "./size";

type RoleText = Schemas["RoleText"];
type Machine = Schemas["VirtualMachine"];

/** The disks that are not drives: their fields in the definition, and their usual resource names. */
export const SPECIAL = {
  efi_disk: ["variables", "efi"],
  tpm_disk: ["tpm", "tpm"],
  state_disk: ["memory-on", "memory"],
} as const;
export type Special = keyof typeof SPECIAL;

export function valuesOf(role?: RoleText) {
  const vm = machineOf(role);
  const disk = (which: Special) => {
    const kind = role?.resources[vm?.[SPECIAL[which][0]] ?? ""]?.kind;
    return kind?.type === "disk" ? kind.disk : "";
  };
  return {
    processors: String(vm?.processors ?? 1),
    memory: memoryText(vm?.memory ?? 0),
    cpu_model: vm?.model ?? "",
    cpu_features: Object.entries(vm?.features ?? {})
      .map(([name, on]) => `${on ? "+" : "-"}${name}`)
      .join(" "),
    machine_type: vm?.kind ?? "",
    firmware: String(vm?.["secure-boot"] ? "secure" : (vm?.firmware ?? "bios")),
    efi_disk: disk("efi_disk"),
    tpm_disk: disk("tpm_disk"),
    state_disk: disk("state_disk"),
    boot: vm?.boot ?? [],
    screen: vm?.screen ?? false,
    local_time: vm?.["local-time"] ?? false,
    hyperv: vm?.hyperv ?? false,
    private_memory: vm?.["private-memory"] ?? false,
    generation_id: Boolean(vm?.["generation-id"]),
    buses: Object.fromEntries(
      (vm?.drives ?? []).filter(({ bus }) => bus !== "optical").map(({ number, bus }) => [number, String(bus)]),
    ),
    nic_models: Object.fromEntries((vm?.cards ?? []).map(({ number, model }) => [number, String(model ?? "virtio")])),
    mac_addresses: Object.fromEntries((vm?.cards ?? []).map(({ number, address }) => [number, address ?? ""])),
  };
}

export type Values = ReturnType<typeof valuesOf>;

/** The fields of `to` that differ from `from`. */
export function changed(from: Values, to: object): Partial<Values> {
  return Object.fromEntries(
    Object.entries(to).filter(([key, value]) => JSON.stringify(value) !== JSON.stringify(from[key as keyof Values])),
  );
}

function machineWith(vm: Machine, values: Values): Machine {
  const features = values.cpu_features.match(/[^\s,]+/g) ?? [];
  return {
    ...vm,
    ...sizeText(values),
    model: values.cpu_model.trim(),
    features: Object.fromEntries(features.map((word) => [word.replace(/^[+-]/, ""), !word.startsWith("-")])),
    kind: values.machine_type.trim(),
    firmware: values.firmware === "bios" ? "bios" : "uefi",
    "secure-boot": values.firmware === "secure",
    boot: values.boot,
    screen: values.screen,
    "local-time": values.local_time,
    hyperv: values.hyperv,
    "private-memory": values.private_memory,
    "generation-id": values.generation_id ? (vm["generation-id"] ?? crypto.randomUUID()) : undefined,
    drives: vm.drives.map((drive) => ({
      ...drive,
      bus: (values.buses[drive.number] ?? drive.bus) as typeof drive.bus,
    })),
    cards: vm.cards?.map((card) => ({
      ...card,
      model: (values.nic_models[card.number] ?? card.model) as typeof card.model,
      address: values.mac_addresses[card.number]?.trim().replaceAll("-", ":") || card.address,
    })),
  };
}

/** A disk that the VM loses stays a cluster disk. */
export function roleWith(role: RoleText, values: Values): RoleText {
  const resources = { ...role.resources };
  for (const [name, resource] of Object.entries(role.resources)) {
    if (resource.kind.type !== "machine") continue;
    const machine = machineWith(resource.kind.machine, values);
    for (const [which, [field, usual]] of Object.entries(SPECIAL)) {
      const disk = values[which as Special];
      let on = machine[field] ?? usual;
      while (!machine[field] && resources[on]) on += "-2";
      if (disk) resources[on] = { ...resources[on], kind: { type: "disk", disk } } as typeof resource;
      else delete resources[on];
      machine[field] = disk ? on : undefined;
    }
    resources[name] = { ...resource, kind: { ...resource.kind, machine } };
  }
  return { ...role, resources };
}
