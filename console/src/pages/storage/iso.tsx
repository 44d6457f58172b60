/** Selects and uploads ISO images. */

import { Button } from "@patternfly/react-core";
import { useState } from "react";
import { client } from "../../api/client";
import { SelectField, TextField } from "../../parts/fields";
import { optionsOf, useForm } from "../../parts/form";
import { type Job, JobDialog, useDialog } from "../../parts/job";
import { useUploads } from "../../parts/transfer";
import { UploadField } from "../../parts/upload";
import { PoolField, useIsos, usePool } from "./shared";

/** A valid disk name for a file. */
const nameOf = (file: string) =>
  file
    .replace(/[^\w.]+/g, "-")
    .replaceAll("-.", ".")
    .replace(/^[_.-]+/, "")
    .slice(0, 64);

export function UploadIso({ onAdded, onClose }: { onAdded?: (name: string) => void; onClose: () => void }) {
  const [file, setFile] = useState<File>();
  const { values, bind, change } = useForm({ name: "", pool: "" });
  const uploads = useUploads();
  const [name, pool] = [values.name.trim(), usePool(values.pool)];
  const taken = useIsos().data?.some((iso) => iso.name === name);
  const save = async (run: Job["run"]) => {
    if (!file) return;
    await uploads.consume([file], ([upload = ""]) =>
      run(client.POST("/api/v1/cluster/isos", { body: { upload, name, pool } })),
    );
    onAdded?.(name);
  };
  const select = (file?: File) => {
    setFile(file);
    change({ name: nameOf(file?.name ?? "") });
  };
  return (
    <JobDialog title="Upload ISO image" save="Upload" wrong={!file || !name || taken} onSave={save} onClose={onClose}>
      <UploadField label="File" value={file} onChange={select} />
      <TextField label="Name" {...bind("name")} wrong={taken && "The library has an image with this name."} required />
      <PoolField {...bind("pool")} />
      {uploads.progress}
    </JobDialog>
  );
}

interface Props {
  label: string;
  help?: string;
  value: string;
  onChange: (name: string) => void;
}

export function IsoField(field: Props) {
  const names = [...(useIsos().data ?? []).map(({ name }) => name), field.value].filter(Boolean);
  return <SelectField {...field} options={[["", "None"], ...optionsOf([...new Set(names)])]} />;
}

/** An `IsoField` that also uploads a new image and selects it. */
export function IsoUploadField(field: Props) {
  const { dialog, open, onClose } = useDialog();
  return (
    <div>
      <IsoField {...field} />
      <Button
        variant="link"
        isInline
        className="below"
        onClick={() => open(<UploadIso onAdded={field.onChange} onClose={onClose} />)}
      >
        {`Upload ${field.label.toLowerCase()}`}
      </Button>
      {dialog}
    </div>
  );
}
