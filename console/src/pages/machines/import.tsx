/** Imports a VM: uploads and checks its files, and then opens the VM wizard with their hardware. */

import { ActionGroup, Button, Form, MultipleFileUpload, MultipleFileUploadMain } from "@patternfly/react-core";
import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { Link, useLocation } from "wouter";
import { client } from "../../api/client";
import { answerOf } from "../../parts/act";
import type { Job } from "../../parts/job";
import { Listing } from "../../parts/listing";
import { useUploads } from "../../parts/transfer";
import { Answered, Nothing, Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";
import { bytes } from "../../parts/words";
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

function Steps({ cluster }: { cluster: Cluster }) {
  const [, go] = useLocation();
  const [files, setFiles] = useState<File[]>([]);
  const { send, consume, progress } = useUploads();
  const plan = useMutation({
    mutationFn: async () =>
      answerOf(client.POST("/api/v1/cluster/imports/plan", { body: { uploads: await send(files) } })),
  });
  const finish = (vm: NewVm, run: Job["run"]) =>
    consume(files, (uploads) => run(client.POST("/api/v1/cluster/imports", { body: { uploads, vm } })));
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
        Shut the VM down and merge its checkpoints or snapshots first. See{" "}
        <a href="#/manual/vm-import" target="_blank" rel="noreferrer">
          moving in from Hyper-V and VMware
        </a>
        .
      </p>
      <Files files={files} onChange={select} locked={plan.isPending} />
      {progress}
      {plan.error && <Trouble error={plan.error} />}
      <ActionGroup>
        <Button isDisabled={!files.length || plan.isPending} isLoading={plan.isPending} onClick={() => plan.mutate()}>
          Upload and continue
        </Button>
        <Button variant="link" onClick={() => go("/")}>
          Cancel
        </Button>
      </ActionGroup>
    </Form>
  );
}

function Files({ files, onChange, locked }: { files: File[]; onChange: (files: File[]) => void; locked: boolean }) {
  const without = (others: File[]) => files.filter((file) => !others.some(({ name }) => name === file.name));
  const actions = (file: File) => [
    { title: "Move to top", onClick: () => onChange([file, ...without([file])]) },
    { title: "Remove", onClick: () => onChange(without([file])) },
  ];
  return (
    <>
      {!locked && (
        <MultipleFileUpload onFileDrop={(_, added) => onChange([...without(added), ...added])}>
          <MultipleFileUploadMain
            titleText="Drop the VM's files here"
            browseButtonText="Browse"
            infoText="VHDX, VHD, VMDK, qcow2 or raw images with the boot disk first; or an OVA; or an OVF with its files."
          />
        </MultipleFileUpload>
      )}
      {files.length > 0 && (
        <Listing
          label="files"
          rows={files.map((file) => ({ file, name: file.name }))}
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
