/** The dialog that adds a cluster disk. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { ChoiceField, SelectField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { Browse } from "../../parts/hosts";
import { allDone, Process } from "../../parts/process";
import { hasLogin, hasLun, LoginFields, LunFields, loginOf, lunOf, useArrayLun } from "./array";

export function AddDisk({ onClose }: { onClose: () => void }) {
  const { values, bind, change } = useForm({ name: "", storage: "san", san: "", format: "" });
  const lun = useArrayLun();
  const [report, setReport] = useState<Schemas["ProcessReport"]>();
  const isArray = values.storage === "array";
  const save = async () => {
    if (report && allDone(report)) return true;
    const { name, san, format } = values;
    const access = isArray ? loginOf(lun.values) : { san: san.trim() };
    const body = { name, ...lunOf(lun.values), ...access, ...(format && { format }) };
    setReport(await answerOf(client.POST("/api/v1/cluster/disks", { body })));
    return false;
  };
  return (
    <FormDialog
      title="Add cluster disk"
      about="A cluster disk is a LUN that only its owner node can write to. The SAN fences the other nodes."
      save={report && allDone(report) ? "Done" : "Add disk"}
      done={report && allDone(report)}
      wrong={!values.name || !hasLun(lun.values) || !(isArray ? hasLogin(lun.values) : values.san)}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} required />
      <ChoiceField
        label="Storage"
        {...bind("storage")}
        options={[
          ["san", "A Sanctum host"],
          ["array", "Another vendor's array"],
        ]}
      />
      {isArray ? (
        <LoginFields form={lun} />
      ) : (
        <>
          <Browse label="SAN" purpose="disk" onToken={(san) => change({ san })} />
          <TextField
            label="SAN token"
            {...bind("san")}
            help="Create the token on the SAN's Cluster page or with `sanctum host token --for disk`."
            autoComplete="off"
            required
          />
        </>
      )}
      <LunFields form={lun} />
      <SelectField
        label="File system"
        {...bind("format")}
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
