/** Imports a VM: uploads and checks its files, and then opens the VM wizard with their hardware. */

import { ActionGroup, Button, Form, MultipleFileUpload, MultipleFileUploadMain } from "@patternfly/react-core";
import { useMutation } from "@tanstack/react-query";
import { useRef, useState } from "react";
import { Link, useLocation } from "wouter";
import { client } from "../../api/client";
import { answerOf } from "../../parts/act";
import { TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { completed, type Job } from "../../parts/job";
import { Listing } from "../../parts/listing";
import type { Task } from "../../parts/task";
import { Running } from "../../parts/tasks";
import { pathOf, useUploads } from "../../parts/transfer";
import { Answered, Nothing, Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";
import { bytes, sizeOf } from "../../parts/words";
import type { Cluster } from "../cluster/acts";
import { usePools } from "../storage/shared";
import { VmWizard } from "./create";
import type { NewVm } from "./draft";

export function Import({ cluster }: { cluster: Cluster }) {
  return (
    <View title="Import virtual machine" about={<Link href="/">Virtual machines</Link>}>
      <Answered of={usePools()}>
        {(pools) =>
          pools.length ? (
            <Steps cluster={cluster} />
          ) : (
            <Nothing title="The cluster has no pool">
              <a href="#/storage">Add a pool</a> for the imported disks first.
            </Nothing>
          )
        }
      </Answered>
    </View>
  );
}

/** The empty upload that stands for a download. */
const DOWNLOAD = [new File([], "download")];

const optional = (text: string) => text.trim() || undefined;

/** Uploads or downloads a source, and plans and runs its import. */
function useSource(selected: File[]) {
  const form = useForm({ url: "", checksum: "", vm: "", limit: "" });
  const { url, checksum, vm, limit } = form.values;
  const { send, consume, progress } = useUploads();
  const [task, setTask] = useState<Task>();
  const prepared = useRef("");
  const [files, source_vm] = [selected.length ? selected : DOWNLOAD, optional(vm)];
  const prepare = async (uploads: string[]) => {
    const source = selected.length ? {} : { url };
    const body = { uploads, ...source, checksum: optional(checksum), unpack_limit: sizeOf(limit) };
    if (prepared.current !== JSON.stringify(body)) {
      prepared.current = "";
      await completed(client.POST("/api/v1/cluster/imports/prepare", { body }), setTask).finally(() =>
        setTask(undefined),
      );
      prepared.current = JSON.stringify(body);
    }
    return { uploads, source_vm };
  };
  const plan = useMutation({
    mutationFn: async () =>
      answerOf(client.POST("/api/v1/cluster/imports/plan", { body: await prepare(await send(files)) })),
  });
  const finish = (vm: NewVm, run: Job["run"]) =>
    consume(files, async (ids) =>
      run(client.POST("/api/v1/cluster/imports", { body: { ...(await prepare(ids)), vm } })),
    );
  return { form, plan, finish, progress: task ? <Running task={task} /> : progress };
}

function Steps({ cluster }: { cluster: Cluster }) {
  const [, go] = useLocation();
  const [files, setFiles] = useState<File[]>([]);
  const { form, plan, finish, progress } = useSource(files);
  const { values, bind } = form;
  const isUrl = !files.length && Boolean(optional(values.url));
  const wrongLimit = Boolean(optional(values.limit)) && !sizeOf(values.limit) && "Enter a size, such as 500 GiB.";
  if (plan.data) {
    return (
      <>
        {progress}
        <VmWizard cluster={cluster} plan={plan.data} onFinish={finish} />
      </>
    );
  }
  const select = (files: File[]) => {
    plan.reset();
    setFiles(files);
  };
  return (
    <Form onSubmit={(event) => event.preventDefault()}>
      <p>
        Shut the VM down first, and merge any Hyper-V checkpoints. See{" "}
        <a href="#/manual/vm-import" target="_blank" rel="noreferrer">
          moving in from Hyper-V and VMware
        </a>
        .
      </p>
      <Files files={files} onChange={select} locked={plan.isPending} />
      {!plan.isPending && (
        <>
          {!files.length && (
            <TextField
              label="URL"
              {...bind("url")}
              help="Instead of files: a disk image or archive that the node downloads."
            />
          )}
          {files.length < 2 && (
            <TextField
              label="Checksum"
              {...bind("checksum")}
              placeholder="Optional"
              help="SHA-256, SHA-512 or SHA-1."
            />
          )}
          <TextField
            label="Source VM"
            {...bind("vm")}
            placeholder="Optional"
            help="Its name or number, if the source has several VMs."
          />
          <TextField
            label="Unpack limit"
            {...bind("limit")}
            placeholder="250 times the archive's size, at least 8 GiB"
            wrong={wrongLimit}
          />
        </>
      )}
      {progress}
      {plan.error && <Trouble error={plan.error} />}
      <ActionGroup>
        <Button
          isDisabled={!(files.length || isUrl) || Boolean(wrongLimit) || plan.isPending}
          isLoading={plan.isPending}
          onClick={() => plan.mutate()}
        >
          {isUrl ? "Download and continue" : "Upload and continue"}
        </Button>
        <Button variant="link" onClick={() => go("/")}>
          Cancel
        </Button>
      </ActionGroup>
    </Form>
  );
}

/** Files that the node never reads. It gets only the names of the large ones, for its report. */
const LOGS = /(\.log|\.scoreboard|-ctk\.vmdk)$|\/\./i;
const UNREAD = /\/.*\.(vswp|vmem|vmsn|vmss|vmrs|vmgs|vsv|sav|iso|lck|nvram)$/i;

const needed = (files: File[]) =>
  files
    .filter((file) => !LOGS.test(pathOf(file)))
    .map((file) => (UNREAD.test(pathOf(file)) ? Object.assign(new File([], file.name), { path: pathOf(file) }) : file));

function selectFolder(onSelect: (files: File[]) => void) {
  const input = Object.assign(document.createElement("input"), { type: "file", webkitdirectory: true });
  const byPath = (a: File, b: File) => pathOf(a).localeCompare(pathOf(b), "en", { numeric: true });
  input.onchange = () => onSelect(needed([...(input.files ?? [])]).sort(byPath));
  input.click();
}

function Files({ files, onChange, locked }: { files: File[]; onChange: (files: File[]) => void; locked: boolean }) {
  const without = (others: File[]) => files.filter((file) => !others.some((other) => pathOf(other) === pathOf(file)));
  const actions = (file: File) => [
    { title: "Move to top", onClick: () => onChange([file, ...without([file])]) },
    { title: "Remove", onClick: () => onChange(without([file])) },
  ];
  return (
    <>
      {!locked && (
        <MultipleFileUpload onFileDrop={(_, added) => onChange([...without(added), ...needed(added)])}>
          <MultipleFileUploadMain
            titleText="Drop the VM's folder or files here"
            browseButtonText="Browse"
            infoText="A VMware or Hyper-V folder; an OVA or other archive; or disk images with the boot disk first."
          />
        </MultipleFileUpload>
      )}
      {!locked && (
        <div>
          <Button variant="secondary" onClick={() => selectFolder(onChange)}>
            Select folder
          </Button>
        </div>
      )}
      {files.length > 0 && (
        <Listing
          label="files"
          rows={files.map((file) => ({ file, name: pathOf(file) }))}
          keyOf={({ name }) => name}
          columns={[
            { title: "File", cell: ({ name }) => name },
            { title: "Size", cell: ({ file }) => bytes(file.size) },
          ]}
          actions={({ file }) => (locked ? [] : actions(file))}
          empty={null}
        />
      )}
    </>
  );
}
