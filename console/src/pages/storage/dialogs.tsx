/** Dialogs for the cluster's pools and their disks. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { SelectField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { Browse } from "../../parts/hosts";
import { JobDialog } from "../../parts/job";
import { allDone, Process } from "../../parts/process";
import { bytes } from "../../parts/words";
import { wrongToken } from "../cluster/token";
import { diskSize, PoolField, SizeField, usePool } from "./shared";

interface Props {
  onClose: () => void;
}

export function AddPool({ onClose }: Props) {
  const { values, bind, change } = useForm({ name: "", remote: "", san: "" });
  const [report, setReport] = useState<Schemas["ProcessReport"]>();
  const done = report && allDone(report);
  const wrong = wrongToken(values.san, "pool");
  const save = async () => {
    if (done) return true;
    const body = { name: values.name.trim(), remote_name: values.remote.trim() || undefined, san: values.san.trim() };
    setReport(await answerOf(client.POST("/api/v1/cluster/pools", { body })));
    return false;
  };
  return (
    <FormDialog
      title="Add pool"
      save={done ? "Done" : "Add pool"}
      done={done}
      wrong={!values.name || !values.san || Boolean(wrong)}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} required />
      <TextField
        label="Name on the SAN"
        {...bind("remote")}
        placeholder={values.name}
        help="Only if the names differ."
      />
      <Browse label="SAN" purpose="pool" onToken={(san) => change({ san })} />
      <TextField
        label="SAN token"
        {...bind("san")}
        wrong={wrong}
        help="Create the token on the SAN's Storage pools page or with `sanctum host token --for pool`."
        autoComplete="off"
        required
      />
      {report && <Process report={report} />}
    </FormDialog>
  );
}

export function CreateDisk({ onClose }: Props) {
  const { values, bind } = useForm({ name: "", size: "", pool: "", format: "" });
  const body = {
    name: values.name.trim(),
    size: diskSize(values.size),
    pool: usePool(values.pool),
    format: values.format || undefined,
  };
  return (
    <JobDialog
      title="Create disk"
      save="Create disk"
      wrong={!body.name || !body.size}
      onSave={(run) => run(client.POST("/api/v1/cluster/pool-disks", { body }))}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} required />
      <SizeField {...bind("size")} />
      <PoolField {...bind("pool")} />
      <SelectField
        label="File system"
        {...bind("format")}
        options={[
          ["", "Do not format"],
          ["ext4", "ext4"],
          ["xfs", "XFS"],
        ]}
      />
    </JobDialog>
  );
}

/** With `vm`, the guest sees the new size at once. */
export function ResizeDisk({ disk, vm, onClose }: Props & { disk: { name: string; size: number }; vm?: string }) {
  const [size, setSize] = useState("");
  const body = { size: diskSize(size) };
  const resize = () =>
    vm
      ? client.POST("/api/v1/cluster/machines/{role}/disks/{disk}/resize", {
          params: { path: { role: vm, disk: disk.name } },
          body,
        })
      : client.PATCH("/api/v1/cluster/pool-disks/{disk}", { params: { path: { disk: disk.name } }, body });
  return (
    <JobDialog
      title={`Resize disk ${disk.name}`}
      about={`The disk has ${bytes(disk.size)} and cannot shrink. Extend its partition and file system afterwards.`}
      save="Resize"
      wrong={!body.size}
      onSave={(run) => run(resize())}
      onClose={onClose}
    >
      <SizeField value={size} onChange={setSize} />
    </JobDialog>
  );
}

export function Adopt({ pool, id, name, onClose }: Props & { pool: string; id: string; name: string }) {
  const { values, bind } = useForm({ name });
  const request = { params: { path: { pool, orphan: id } }, body: { name: values.name.trim() } };
  return (
    <JobDialog
      title={`Adopt orphan ${name}`}
      about="The orphan becomes a cluster disk and keeps its data."
      save="Adopt"
      wrong={!request.body.name}
      onSave={(run) => run(client.POST("/api/v1/cluster/pools/{pool}/orphans/{orphan}", request))}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} required />
    </JobDialog>
  );
}
