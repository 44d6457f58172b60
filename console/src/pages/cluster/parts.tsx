/** Dialogs for cluster disks and roles. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { SelectField, TextField } from "../../parts/fields";
import { allDone, Process } from "../../parts/process";
import { isNetwork, withPrefix } from "../../parts/words";

export function AddDisk({ onClose }: { onClose: () => void }) {
  const [values, setValues] = useState({ name: "", san: "", target: "", lun: "0", format: "" });
  const [report, setReport] = useState<Schemas["ProcessReport"]>();
  const field = (name: keyof typeof values) => ({
    value: values[name],
    onChange: (value: string) => setValues({ ...values, [name]: value }),
  });
  const wrongLun = !/^\d{1,3}$/.test(values.lun) && "Enter a LUN number, such as 0.";
  const save = async () => {
    if (report && allDone(report)) return true;
    const { format, lun, ...texts } = values;
    const body = { ...texts, san: texts.san.trim(), lun: Number(lun), ...(format && { format }) };
    setReport(await answerOf(client.POST("/api/v1/cluster/disks", { body })));
    return false;
  };
  return (
    <FormDialog
      title="Add cluster disk"
      about="A cluster disk is a LUN that only its owner node can write to. The SAN fences the other nodes."
      save={report && allDone(report) ? "Done" : "Add disk"}
      done={report && allDone(report)}
      wrong={!values.name || !values.san || !values.target || Boolean(wrongLun)}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" {...field("name")} required />
      <TextField
        label="SAN token"
        {...field("san")}
        help="Create the token on the SAN's Cluster page or with `sanctum host token --for disk`."
        autoComplete="off"
        required
      />
      <TextField label="Target IQN" {...field("target")} placeholder="iqn.2026-11.com.example:cluster" required />
      <TextField label="LUN" type="number" {...field("lun")} wrong={wrongLun} required />
      <SelectField
        label="File system"
        {...field("format")}
        options={[
          ["", "Do not format"],
          ["ext4", "Format as ext4 if the disk is empty"],
          ["xfs", "Format as XFS if the disk is empty"],
        ]}
      />
      {report && <Process report={report} />}
    </FormDialog>
  );
}

export function AddRole({ cluster, onClose }: { cluster: Schemas["ClusterView"]; onClose: () => void }) {
  const [values, setValues] = useState({ name: "", address: "", disk: "", mount: "", unit: "" });
  const field = (name: keyof typeof values) => ({
    value: values[name],
    onChange: (value: string) => setValues({ ...values, [name]: value }),
  });
  const free = cluster.disks.filter((disk) => !disk.role);
  const wrongAddress =
    values.address !== "" && !isNetwork(values.address) && "Include the prefix length, such as 10.0.0.50/24.";
  const wrongMount =
    values.disk !== "" && !values.mount.startsWith("/") && "Enter an absolute path, such as /srv/data.";
  const resources = resourcesOf(values);
  const save = () =>
    answerOf(client.POST("/api/v1/cluster/roles", { body: { name: values.name, role: { resources } } }));
  return (
    <FormDialog
      title="Create role"
      about="A role is a group of resources that fail over together. For other resource types, use `sanctum cluster role create`."
      save="Create role"
      wrong={!values.name || Boolean(wrongAddress || wrongMount) || Object.keys(resources).length === 0}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" {...field("name")} required />
      <TextField
        label="IP address"
        {...field("address")}
        wrong={wrongAddress}
        placeholder="10.0.0.50/24"
        help="Clients connect to this address. It moves with the role."
      />
      <SelectField
        label="Cluster disk"
        {...field("disk")}
        options={[["", "None"], ...free.map(({ name }) => [name, name] as const)]}
        help={free.length ? undefined : "No cluster disk is available. Add one first if the role stores data."}
      />
      {values.disk && (
        <TextField label="Mount point" {...field("mount")} wrong={values.mount !== "" && wrongMount} required />
      )}
      <TextField
        label="systemd unit"
        {...field("unit")}
        placeholder="postgresql@15-db.service"
        help="Must be installed on all nodes. It starts after the address and the disk."
      />
    </FormDialog>
  );
}

type Resources = NonNullable<Schemas["RoleTextSent"]["resources"]>;

/** Each part needs those before it. */
function resourcesOf(values: { address: string; disk: string; mount: string; unit: string }): Resources {
  const resources: Resources = {};
  const address = withPrefix(values.address);
  if (address) resources.address = { kind: { type: "address", ...address } };
  if (values.disk) {
    resources.disk = { kind: { type: "disk", disk: values.disk } };
    resources.files = { kind: { type: "file-system", on: "disk", mount: values.mount } };
  }
  if (values.unit) {
    const needs = ["address", "files"].filter((name) => name in resources).map((name) => [name]);
    resources.service = { kind: { type: "unit", unit: values.unit }, needs };
  }
  return resources;
}
