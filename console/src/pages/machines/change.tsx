/** The hardware editor of a VM. */

import { Alert, Grid } from "@patternfly/react-core";
import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { type Form, optionsOf, useForm } from "../../parts/form";
import { completed } from "../../parts/job";
import { Theirs } from "../../parts/theirs";
import { type Cluster, machineOf } from "../cluster/acts";
import { freeDisks, poolOf } from "../storage/shared";
import { changed, roleWith, SPECIAL, type Special, type Values, valuesOf } from "./hardware";
import { MODELS } from "./nic";
import { at } from "./power";
import { isSize, SizeFields, sizeText } from "./size";
import { BUSES } from "./steps";

/** The choice of a new disk. No disk can have this name. */
const NEW = "(new)";

function BootFields({
  machine,
  form: { values, change },
}: {
  machine?: Schemas["VirtualMachine"];
  form: Form<Values>;
}) {
  const options = new Map([["", "Disks, then CD-ROM drives"], ...optionsOf(values.boot)]);
  for (const { bus, number } of machine?.drives ?? []) {
    if (bus === "optical") options.set(`cdrom${number}`, `CD-ROM drive ${number}`);
    else options.set(`disk${number}`, `Disk ${number}`);
  }
  for (const number of machine?.["empty-cdroms"] ?? []) options.set(`cdrom${number}`, `CD-ROM drive ${number}`);
  for (const { number } of machine?.cards ?? []) options.set(`nic${number}`, `Network (NIC ${number})`);
  const order = [...values.boot, ""];
  return order.map((entry, index) => {
    const label = index ? `Boot device ${index + 1}` : "Boot first from";
    const set = (to: string) =>
      change({ boot: [...new Set(order.map((old, at) => (at === index ? to : old)))].filter(Boolean) });
    return <SelectField key={label} label={label} value={entry} onChange={set} options={[...options]} />;
  });
}

function DeviceFields({ form: { values, change } }: { form: Form<Values> }) {
  const bind = (key: "buses" | "nic_models" | "mac_addresses", number: string) => ({
    value: values[key][number] ?? "",
    onChange: (to: string) => change({ [key]: { ...values[key], [number]: to } }),
  });
  return (
    <>
      {Object.keys(values.buses).map((number) => (
        <SelectField key={number} label={`Bus of disk ${number}`} {...bind("buses", number)} options={BUSES} />
      ))}
      {Object.keys(values.nic_models).map((number) => (
        <Grid key={number} hasGutter md={6}>
          <SelectField label={`Model of NIC ${number}`} {...bind("nic_models", number)} options={MODELS} />
          <TextField label={`MAC address of NIC ${number}`} {...bind("mac_addresses", number)} />
        </Grid>
      ))}
    </>
  );
}

export function Change({
  cluster,
  name,
  isSaved,
  onClose,
}: {
  cluster: Cluster;
  isSaved: boolean;
  name: string;
  onClose: () => void;
}) {
  const roleIn = ({ roles }: Cluster) => roles.find((role) => role.name === name)?.role;
  const [before, pool] = [valuesOf(roleIn(cluster)), poolOf(cluster, name)];
  const [first] = useState(before);
  const form = useForm(before);
  const { bind, change } = form;
  const isUefi = form.values.firmware !== "bios";
  const values = { ...form.values, ...(!isUefi && { efi_disk: "", tpm_disk: "" }) };
  const edit = useEdit({
    was: cluster,
    of: (cluster) => valuesOf(roleIn(cluster)),
    read: () => client.GET("/api/v1/cluster"),
    save: (headers, now) => {
      const was = roleIn(now);
      if (!was) throw { code: "not-found", what: `VM ${name} no longer exists`, next_step: "Close this dialog." };
      return answerOf(
        client.PUT("/api/v1/cluster/roles/{role}", {
          ...at(name),
          body: roleWith(was, { ...valuesOf(was), ...changed(first, values) }),
          headers,
        }),
      );
    },
  });
  const save = async () => {
    const mebibytes = { efi_disk: 16, tpm_disk: 4, state_disk: Math.ceil(sizeText(values).memory * 1.1) + 64 };
    for (const which of (Object.keys(SPECIAL) as Special[]).filter((which) => values[which] === NEW)) {
      let disk = `${name.slice(0, 40)}-${SPECIAL[which][1]}`;
      while (cluster.disks.some(({ name }) => name === disk)) disk += "-2";
      await completed(
        client.POST("/api/v1/cluster/pool-disks", { body: { name: disk, size: mebibytes[which] * 2 ** 20, pool } }),
      );
      // If the definition is refused, the next attempt uses the same disk.
      values[which] = disk;
      change({ [which]: disk });
    }
    await edit.submit();
  };
  const disk = (label: string, which: Special, help: string) => {
    const known = optionsOf([...new Set([before[which], ...freeDisks(cluster)])].filter(Boolean));
    return (
      <SelectField
        label={label}
        {...bind(which)}
        help={help}
        options={[["", "None"], ...(pool ? [[NEW, "Create a new disk"] as const] : []), ...known]}
      />
    );
  };
  return (
    <FormDialog
      title={`Edit VM ${name}`}
      about="Changes take effect when the VM is restarted. Add and remove disks and NICs on the VM's page."
      save="Save"
      wrong={!isSize(values)}
      onSave={save}
      onClose={onClose}
    >
      {isSaved && (
        <Alert
          isInline
          variant="warning"
          title="The VM is saved, and cannot resume with other hardware. Resume it first."
        />
      )}
      <Grid hasGutter md={6}>
        <SizeFields size={values} change={change} />
        <TextField label="CPU model" {...bind("cpu_model")} required />
        <TextField label="CPU features" {...bind("cpu_features")} placeholder="+aes -hle" />
        <TextField label="Machine type" {...bind("machine_type")} required />
        <SelectField
          label="Firmware"
          {...bind("firmware")}
          options={[
            ["bios", "BIOS"],
            ["uefi", "UEFI"],
            ["secure", "UEFI with Secure Boot"],
          ]}
        />
        {isUefi && disk("EFI disk", "efi_disk", "Keeps boot entries. Secure Boot needs one.")}
        {isUefi && disk("TPM disk", "tpm_disk", "Adds a TPM 2.0, and keeps its keys.")}
        {disk("State disk", "state_disk", "With one, Stop saves the VM.")}
        <BootFields machine={machineOf(roleIn(cluster))} form={form} />
      </Grid>
      {(values.firmware !== before.firmware || values.tpm_disk !== before.tpm_disk) && (
        <Alert
          isInline
          variant="warning"
          title="The guest needs a boot loader for its firmware. Suspend BitLocker before this change."
        />
      )}
      <DeviceFields form={form} />
      <CheckField label="Graphical console" {...bind("screen")} />
      <CheckField label="Clock in local time, as Windows expects" {...bind("local_time")} />
      <CheckField label="Hyper-V enlightenments" {...bind("hyperv")} />
      <CheckField label="Private memory (allows page merging, slower disks)" {...bind("private_memory")} />
      <CheckField label="VM generation ID" {...bind("generation_id")} />
      <Theirs values={edit.theirs && changed(first, edit.theirs)} />
    </FormDialog>
  );
}
