/** The General and Disks steps of the VM wizard. */

import { CheckField, SelectField, TextField } from "../../parts/fields";
import { type Form, optionsOf } from "../../parts/form";
import { Rows } from "../../parts/rows";
import { Nothing } from "../../parts/trouble";
import type { Cluster } from "../cluster/acts";
import { IsoUploadField } from "../storage/iso";
import { diskSize, freeDisks, PoolField, SizeField } from "../storage/shared";
import { type Draft, isUefi, presetOf, SYSTEMS, usedAs, wrongName } from "./draft";
import { SizeFields } from "./size";

interface Props {
  cluster: Cluster;
  form: Form<Draft>;
}

const PRESETS = {
  linux: undefined,
  windows: "SATA disks, e1000e NICs, a local-time clock and Hyper-V enlightenments.",
  windows11: "UEFI with Secure Boot, TPM 2.0, SATA disks, e1000e NICs, a local-time clock and Hyper-V enlightenments.",
};

export function General({ cluster, form: { values, change, bind } }: Props) {
  return (
    <>
      <TextField label="Name" {...bind("name")} wrong={wrongName(values.name, cluster)} required />
      {values.pool && (
        <SelectField
          label="Operating system"
          value={values.os}
          onChange={(os) => change(presetOf(os as Draft["os"], values))}
          options={Object.entries(SYSTEMS)}
          help={PRESETS[values.os]}
        />
      )}
      <SizeFields size={values} change={change} />
      {values.os !== "windows11" && (
        <>
          <SelectField
            label="Firmware"
            {...bind("firmware")}
            options={[
              ["bios", "BIOS"],
              ["uefi", "UEFI (requires the ovmf package on every node)"],
            ]}
          />
          {values.pool && isUefi(values) && (
            <>
              <CheckField label="Secure Boot" {...bind("secureBoot")} />
              <CheckField label="TPM 2.0" help="Requires the swtpm package on every node." {...bind("tpm")} />
            </>
          )}
        </>
      )}
      <CheckField
        label="Graphical console"
        help="Adds a display, keyboard and mouse that you can use in the browser."
        {...bind("screen")}
      />
      {values.os === "linux" && (
        <CheckField label="Use local time for the RTC" help="Recommended for Windows guests." {...bind("localTime")} />
      )}
    </>
  );
}

export const BUSES: [string, string][] = [
  ["virtio", "VirtIO (fastest; Windows needs drivers)"],
  ["sata", "SATA (most compatible)"],
  ["ide", "IDE (for old guests; four drives at most)"],
];

/** The purposes of an existing cluster disk, other than booting. */
const USES: [string, string][] = [
  ["", "Not used"],
  ["disk", "Additional disk"],
  ["optical", "CD-ROM (installation image)"],
  ["memory", "State disk (saves the VM's memory when it stops)"],
];

const duplicate = (draft: Draft, use?: string) =>
  (use === "memory" || use === "variables") &&
  usedAs(draft, use).length > 1 &&
  "Select only one disk for this purpose.";

export const areDisksValid = (draft: Draft, imports: boolean) =>
  (imports || draft.first !== "" || draft.newDisks.length > 0) &&
  draft.newDisks.every(({ size }) => diskSize(size)) &&
  !Object.values(draft.uses).some((use) => duplicate(draft, use));

export function Disks({ cluster, form, imports }: Props & { imports: boolean }) {
  const { values, change, bind } = form;
  const free = freeDisks(cluster);
  if (!values.pool && !free.length) {
    return (
      <Nothing title="No storage is available">
        <a href="#/storage">Add a pool</a> or <a href="#/cluster">a cluster disk</a> for this VM first.
      </Nothing>
    );
  }
  return (
    <>
      {!imports && free.length > 0 && <ExistingDisks form={form} free={free} />}
      {values.pool && <PoolField {...bind("pool")} />}
      <SelectField label="Disk bus" {...bind("bus")} options={BUSES} />
      {values.pool && (
        <>
          <Rows
            one="New disk"
            rows={values.newDisks}
            onChange={(newDisks) => change({ newDisks })}
            fresh={{ size: "" }}
            fields={({ size }, change) => <SizeField value={size} onChange={(size) => change({ size })} />}
          />
          {!imports && (
            <IsoUploadField
              label="Installation image"
              help="The VM boots from this ISO image until its disk is bootable."
              {...bind("iso")}
            />
          )}
          {values.os !== "linux" && (
            <IsoUploadField label="Driver image" help="An ISO image such as virtio-win.iso." {...bind("drivers")} />
          )}
        </>
      )}
    </>
  );
}

function ExistingDisks({ form: { values, change }, free }: { form: Form<Draft>; free: string[] }) {
  const { first, uses, pool } = values;
  return (
    <>
      <SelectField
        label="Boot disk"
        value={first}
        onChange={(first) => change({ first, uses: first ? uses : {}, newDisks: first || !pool ? [] : [{ size: "" }] })}
        options={[["", pool ? "Create a new disk" : "Select a cluster disk"], ...optionsOf(free)]}
        help="A disk with an installed operating system, or an empty disk. With an empty disk, the VM boots from CD-ROM."
      />
      {free
        .filter((disk) => first && disk !== first)
        .map((disk) => (
          <SelectField
            key={disk}
            label={disk}
            value={uses[disk] ?? ""}
            onChange={(use) => change({ uses: { ...uses, [disk]: use } })}
            options={isUefi(values) ? [...USES, ["variables", "EFI disk (stores UEFI variables)"]] : USES}
            wrong={duplicate(values, uses[disk])}
          />
        ))}
    </>
  );
}
