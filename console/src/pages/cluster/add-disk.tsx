/** The dialog that adds a cluster disk. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { SelectField, TextField } from "../../parts/fields";
import { Browse } from "../../parts/hosts";
import { allDone, Process } from "../../parts/process";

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
      <Browse label="SAN" purpose="disk" onToken={(san) => setValues((values) => ({ ...values, san }))} />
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
