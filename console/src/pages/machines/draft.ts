/** The values of the VM wizard, and the request that they make. */

import type { Schemas } from "../../api/client";
import type { Cluster } from "../cluster/acts";
import { diskSize } from "../storage/shared";
import { cardOf, nicOf } from "./nic";
import { memoryText, sizeText } from "./size";

export type NewVm = Schemas["NewImport"]["vm"];

/** What is wrong with a name; a role has the same rules. */
export const wrongName = (name: string, cluster: Cluster) =>
  (name !== "" &&
    !/^[a-z0-9][\w.-]{0,63}$/i.test(name) &&
    "Use up to 64 letters, digits, dots, hyphens and underscores, starting with a letter or digit.") ||
  (cluster.roles.some((role) => role.name === name) && "A VM or role with this name already exists.");

export const SYSTEMS = { linux: "Linux or other", windows: "Windows 10 or Windows Server", windows11: "Windows 11" };

/** The initial values: the defaults, or the hardware of an imported VM. */
export function draftOf(pool: string, vm?: NewVm, networks: string[] = []) {
  const machine = vm?.machine;
  const isWindows = vm?.os?.startsWith("windows");
  return {
    name: machine?.name ?? "",
    os: vm?.os ?? "linux",
    processors: String(machine?.processors ?? 2),
    memory: memoryText(machine?.memory ?? 2048),
    firmware: String(vm?.secure_boot || vm?.tpm ? "uefi" : (machine?.firmware ?? "bios")),
    secureBoot: vm?.secure_boot ?? false,
    tpm: vm?.tpm ?? false,
    screen: machine?.screen ?? true,
    localTime: machine?.local_time ?? false,
    bus: String(isWindows && machine?.bus !== "ide" ? "sata" : (machine?.bus ?? "virtio")),
    pool,
    newDisks: pool && !vm ? [{ size: "40 GiB" }] : [],
    /** An existing cluster disk to boot from, and the purposes of other existing disks. */
    first: "",
    uses: {} as Record<string, string>,
    iso: "",
    drivers: "",
    nics: machine?.cards?.map((card, index) => nicOf(card, networks[index])) ?? [],
    start: true,
  };
}

export type Draft = ReturnType<typeof draftOf>;

/** The changes for an operating system. Defaults grow to the minimum that Windows 11 requires. */
export const presetOf = (os: Draft["os"], { memory, newDisks }: Draft): Partial<Draft> => ({
  os,
  bus: os === "linux" ? "virtio" : "sata",
  ...(os === "windows11" && {
    memory: memory === "2 GiB" ? "4 GiB" : memory,
    newDisks: newDisks.map((disk, index) => (index === 0 && disk.size === "40 GiB" ? { size: "64 GiB" } : disk)),
  }),
});

export const usedAs = ({ uses, first }: Draft, use: string) =>
  Object.keys(uses).filter((disk) => disk !== first && uses[disk] === use);

export const isUefi = ({ firmware, os }: Draft) => firmware === "uefi" || os === "windows11";

export function requestOf(draft: Draft, imported?: NewVm): NewVm {
  const [uefi, windows, windows11] = [isUefi(draft), draft.os !== "linux", draft.os === "windows11"];
  return {
    pool: draft.pool || undefined,
    new_disks: draft.newDisks.map(({ size }) => diskSize(size)),
    os: draft.os,
    virtio_drivers: windows && draft.bus === "virtio",
    secure_boot: windows11 || (uefi && draft.secureBoot),
    tpm: windows11 || (uefi && draft.tpm),
    machine: {
      ...imported?.machine,
      name: draft.name,
      ...sizeText(draft),
      firmware: uefi ? "uefi" : "bios",
      screen: draft.screen,
      local_time: draft.localTime,
      disks: [draft.first, ...usedAs(draft, "disk")].filter(Boolean),
      bus: draft.bus as Schemas["VirtualBus"],
      optical: [...new Set([draft.iso, windows ? draft.drivers : "", ...usedAs(draft, "optical")])].filter(Boolean),
      memory_on: usedAs(draft, "memory")[0] ?? null,
      variables: (uefi && usedAs(draft, "variables")[0]) || null,
      cards: draft.nics.map(cardOf),
      offline: !draft.start,
    },
  };
}
