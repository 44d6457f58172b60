/** The dialog that creates a role of any type. */

import { ExpandableSection, FormSection } from "@patternfly/react-core";
import { useState } from "react";
import { useLocation } from "wouter";
import { client } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { SelectField, TextField } from "../../parts/fields";
import { Rows } from "../../parts/rows";
import type { Cluster } from "./acts";
import { DnsFields } from "./dns";
import { isPlace, PlaceFields, placeOf, textOf } from "./places";
import { EMPTY_ROLE, isComplete, type RoleForm, resourcesOf, wrongParameter, wrongRole } from "./role-form";

const TYPES: [RoleForm["type"], string][] = [
  ["none", "IP address or disk only"],
  ["unit", "systemd unit"],
  ["agent", "OCF resource agent"],
  ["program", "Program"],
  ["share", "SMB share"],
  ["machine", "Virtual machine"],
];

interface Fields {
  values: RoleForm;
  change: (to: Partial<RoleForm>) => void;
}

/** Binds a text field. An empty field shows no error. */
const bind = ({ values, change }: Fields, name: keyof ReturnType<typeof wrongRole>) => ({
  value: values[name],
  onChange: (value: string) => change({ [name]: value }),
  wrong: values[name] !== "" && wrongRole(values)[name],
});

export function AddRole({ cluster, onClose }: { cluster: Cluster; onClose: () => void }) {
  const [, go] = useLocation();
  const [values, setValues] = useState(EMPTY_ROLE);
  const [place, setPlace] = useState(placeOf());
  const [start, setStart] = useState("all");
  const form: Fields = { values, change: (to) => setValues({ ...values, ...to }) };
  const isMachine = values.type === "machine";
  const hasService = values.type !== "none";
  const save = async () => {
    if (isMachine) return go("~/machines/new");
    const body = {
      name: values.name.trim(),
      role: { resources: resourcesOf(values), ...textOf(place) },
      offline: start === "none",
      ...(hasService && start === "base" && { stopped: ["service"] }),
    };
    await answerOf(client.POST("/api/v1/cluster/roles", { body }));
  };
  return (
    <FormDialog
      title="Create role"
      about="A role is a group of resources that fail over together."
      save={isMachine ? "Open the VM wizard" : "Create role"}
      wrong={!isMachine && !(isComplete(values) && isPlace(place, cluster))}
      onSave={save}
      onClose={onClose}
    >
      <SelectField
        label="Type"
        value={values.type}
        onChange={(type) => form.change({ type: type as RoleForm["type"] })}
        options={TYPES}
      />
      {!isMachine && (
        <>
          <TextField label="Name" {...bind(form, "name")} required />
          <Service {...form} />
          <AddressAndDisk cluster={cluster} {...form} />
          <SelectField
            label="After creation"
            value={start}
            onChange={setStart}
            options={[
              ["all", "Start the role"],
              ...(hasService ? [["base", "Start only the address and disk, to prepare the data"] as const] : []),
              ["none", "Leave the role stopped"],
            ]}
          />
          <ExpandableSection toggleText="Placement">
            <FormSection>
              <PlaceFields cluster={cluster} values={place} change={(to) => setPlace({ ...place, ...to })} />
            </FormSection>
          </ExpandableSection>
        </>
      )}
    </FormDialog>
  );
}

function AddressAndDisk({ cluster, ...form }: Fields & { cluster: Cluster }) {
  const { values, change } = form;
  const free = cluster.disks.filter((disk) => !disk.role && !disk.iso);
  const isShare = values.type === "share";
  return (
    <>
      <TextField
        label="IP address"
        {...bind(form, "address")}
        placeholder="10.0.0.50/24"
        help="Clients connect to this address. It moves with the role."
        required={isShare}
      />
      {values.address && <DnsFields keys={cluster.keys} values={values.dns} onChange={(dns) => change({ dns })} />}
      <SelectField
        label="Cluster disk"
        {...bind(form, "disk")}
        options={[["", isShare ? "Select a disk" : "None"], ...free.map(({ name }) => [name, name] as const)]}
        help={free.length ? undefined : "No cluster disk is available. Add one first if the role stores data."}
      />
      {values.disk && (
        <TextField
          label="Mount point"
          {...bind(form, "mount")}
          help={isShare ? "The share exports this directory." : "Leave empty to use the disk as a block device."}
          required={isShare}
        />
      )}
    </>
  );
}

function Service(form: Fields) {
  const { values, change } = form;
  switch (values.type) {
    case "unit":
      return (
        <TextField
          label="systemd unit"
          {...bind(form, "unit")}
          placeholder="postgresql@15-db.service"
          help="Must be installed on all nodes. It starts after the address and the disk."
          required
        />
      );
    case "agent":
      return <Agent {...form} />;
    case "program":
      return <Program {...form} />;
    case "share":
      return (
        <>
          <TextField
            label="Share name"
            {...bind(form, "share")}
            help="Samba must be installed on all nodes."
            required
          />
          <TextField
            label="Users with write access"
            value={values.users}
            onChange={(users) => change({ users })}
            help="Separated by spaces. Leave empty to let all authenticated users write."
          />
        </>
      );
    default:
      return null;
  }
}

const Agent = (form: Fields) => (
  <>
    <TextField
      label="Resource agent"
      {...bind(form, "agent")}
      placeholder="heartbeat:nginx"
      help="Must be installed on all nodes."
      required
    />
    <Rows
      one="Parameter"
      rows={form.values.parameters}
      onChange={(parameters) => form.change({ parameters })}
      fresh={{ name: "", value: "" }}
      fields={({ name, value }, change) => (
        <>
          <TextField
            label="Parameter name"
            value={name}
            onChange={(name) => change({ name })}
            wrong={name !== "" && wrongParameter(form.values, name)}
            required
          />
          <TextField label="Value" value={value} onChange={(value) => change({ value })} autoComplete="off" />
        </>
      )}
    />
  </>
);

const Program = (form: Fields) => (
  <>
    <TextField
      label="Program path"
      {...bind(form, "program")}
      help="Must stay in the foreground and be writable only by root. In an argument, `{disk:disk}` is the block device of the cluster disk."
      required
    />
    <Rows
      one="Argument"
      rows={form.values.arguments}
      onChange={(rows) => form.change({ arguments: rows })}
      fresh={{ value: "" }}
      fields={({ value }, change) => <TextField label="Value" value={value} onChange={(value) => change({ value })} />}
    />
  </>
);
