/** Files with blocks, which somebody carries to a branch: it begins without the link. */

import { Button } from "@patternfly/react-core";
import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { SelectField, TextField } from "../../parts/fields";
import { followed, type Task, TaskProgress } from "../../parts/task";

const wrongFile = (file: string) => file !== "" && !file.startsWith("/") && "Enter an absolute path, starting with /.";

/** Writes one of what is published here. */
export function WritePackage({ contents }: { contents: Schemas["PublishedContent"][] }) {
  const [open, setOpen] = useState(false);
  return (
    <>
      <Button variant="secondary" onClick={() => setOpen(true)}>
        Export package
      </Button>
      {open && <Write contents={contents} onClose={() => setOpen(false)} />}
    </>
  );
}

function Write({ contents, onClose }: { contents: Schemas["PublishedContent"][]; onClose: () => void }) {
  const [path, setPath] = useState("");
  const [file, setFile] = useState("");
  const [task, setTask] = useState<Task>();
  const write = async () => {
    const body = { file, ...(path && { path }) };
    await followed(await answerOf(client.POST("/api/v1/branch/package/export", { body })), setTask);
  };
  return (
    <FormDialog
      title="Export package"
      about="Save content to a file on this host. Import the file in a branch to preload its cache."
      save="Export"
      wrong={!file || Boolean(wrongFile(file))}
      onSave={write}
      onClose={onClose}
    >
      <SelectField
        label="Content"
        value={path}
        onChange={setPath}
        options={[["", "All content"], ...contents.map(({ path }): [string, string] => [path, path])]}
      />
      <FileField
        value={file}
        onChange={setFile}
        help="A new file on this host, in a directory that the service account can write to."
      />
      {task && <TaskProgress task={task} />}
    </FormDialog>
  );
}

/** Puts one into this host's cache. */
export function TakePackage() {
  const [open, setOpen] = useState(false);
  return (
    <>
      <Button variant="secondary" onClick={() => setOpen(true)}>
        Import package
      </Button>
      {open && <Take onClose={() => setOpen(false)} />}
    </>
  );
}

function Take({ onClose }: { onClose: () => void }) {
  const [file, setFile] = useState("");
  const [task, setTask] = useState<Task>();
  const take = async () =>
    followed(await answerOf(client.POST("/api/v1/branch/package/import", { body: { file } })), setTask);
  return (
    <FormDialog
      title="Import package"
      about="Preload the cache from a package that was exported on a content server."
      save="Import"
      wrong={!file || Boolean(wrongFile(file))}
      onSave={take}
      onClose={onClose}
    >
      <FileField value={file} onChange={setFile} help="A file on this host that the service account can read." />
      {task && <TaskProgress task={task} />}
    </FormDialog>
  );
}

function FileField({ value, onChange, help }: { value: string; onChange: (to: string) => void; help: string }) {
  return (
    <TextField
      label="File"
      value={value}
      onChange={onChange}
      placeholder="/srv/preload.package"
      wrong={wrongFile(value)}
      help={help}
      required
    />
  );
}
