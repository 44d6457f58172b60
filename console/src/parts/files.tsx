/** Browses a backup or snapshot, and downloads files and folders from it. */

import { Alert, Button, Content, Modal, ModalBody, ModalFooter, ModalHeader, Spinner } from "@patternfly/react-core";
import { useEffect, useId, useRef, useState } from "react";
import { client, type Schemas } from "../api/client";
import { answerOf } from "./act";
import { TextField } from "./fields";
import { Listing } from "./listing";
import { save } from "./save";
import { Trouble } from "./trouble";
import { bytes, moment } from "./words";

type Entry = Schemas["FileEntry"];

/** The browser holds a download until it is complete. */
const DOWNLOAD_MAX = 2 * 2 ** 30;
const ENTRIES_MAX = 10_000;
const TOO_LARGE = {
  code: "refused",
  what: `The web console downloads at most ${bytes(DOWNLOAD_MAX)}`,
  next_step: "Use `sanctum vm files` or `sanctum device files`.",
};

const close = (session: string) =>
  client.DELETE("/api/v1/file-sessions/{session}", { params: { path: { session } } }).catch(() => {});

/** Runs one listing or download at a time. */
function useFiles(source: Schemas["FileSource"]) {
  const session = useRef<{ value: Schemas["FileSession"]; used: number }>(undefined);
  const isOpen = useRef(true);
  const [state, setState] = useState({
    path: "/",
    entries: [] as Entry[],
    warning: "",
    activity: "",
    error: undefined as unknown,
  });
  const change = (to: Partial<typeof state>) => setState((state) => ({ ...state, ...to }));

  async function* parts(path: string, download: boolean) {
    // The service closes an idle session, and returns the same one otherwise.
    if (!session.current || Date.now() - session.current.used > 15_000)
      session.current = { value: await answerOf(client.POST("/api/v1/file-sessions", { body: source })), used: 0 };
    const own = session.current;
    const body = { id: crypto.randomUUID(), path, download, part: 0 };
    while (isOpen.current) {
      const part = await answerOf(
        client.POST("/api/v1/file-sessions/{session}/read", { params: { path: { session: own.value.id } }, body }),
      );
      own.used = Date.now();
      if (part.state === "waiting") continue;
      if (part.warning || !body.part) change({ warning: [...own.value.warnings, part.warning ?? ""].join(" ").trim() });
      yield part;
      if (part.state === "last") return;
      body.part += 1;
    }
    throw new Error("canceled");
  }
  const run = async (activity: string, work: () => Promise<void>) => {
    change({ activity, error: undefined });
    await work().catch((error) => {
      // Another user may have closed the session, so the next action opens it again.
      if (session.current) session.current.used = 0;
      change({ error });
    });
    change({ activity: "" });
  };
  const list = (path: string) =>
    run("Reading. The first folder can take a minute.", async () => {
      let entries: Entry[] = [];
      for await (const part of parts(path, false)) {
        entries = entries.concat(part.entries);
        change({ path: part.folder ? path : parentOf(path), entries });
        if (part.state === "more" && entries.length >= ENTRIES_MAX)
          return change({
            warning: `Only the first ${ENTRIES_MAX} entries are shown. Enter the path of a file to find it.`,
          });
      }
    });
  const download = (path: string, { name, size, kind }: Entry) =>
    run(`Downloading ${name}`, async () => {
      if (kind === "file" && (size ?? 0) > DOWNLOAD_MAX) throw TOO_LARGE;
      const blobs: Blob[] = [];
      let done = 0;
      for await (const { data, state, folder } of parts(path, true)) {
        const text = atob(data);
        blobs.push(new Blob([new Uint8Array(text.length).map((_, index) => text.charCodeAt(index))]));
        done += text.length;
        if (done > DOWNLOAD_MAX) throw TOO_LARGE;
        change({ activity: `Downloading ${name}: ${bytes(done)}` });
        if (state === "last") save(folder ? `${name}.tar` : name, new Blob(blobs));
      }
    });
  // biome-ignore lint/correctness/useExhaustiveDependencies: a dialog has one source
  useEffect(() => {
    isOpen.current = true;
    void list("/");
    return () => {
      isOpen.current = false;
      if (session.current) void close(session.current.value.id);
    };
  }, []);
  return { ...state, list, download, description: session.current?.value.description };
}

const parentOf = (path: string) => path.replace(/[/\\]*[^/\\]+[/\\]*$/, "") || "/";

function PathField({ path, go }: { path: string; go: (path: string) => void }) {
  const [typed, setTyped] = useState(path);
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        go(typed);
      }}
    >
      <TextField label="Path" value={typed} onChange={setTyped} />
    </form>
  );
}

export function FileBrowser({ source, onClose }: { source: Schemas["FileSource"]; onClose: () => void }) {
  const label = useId();
  const { path, entries, warning, activity, error, description, list, download } = useFiles(source);
  const isDisabled = activity !== "";
  const pathOf = ({ name }: Entry) => `${path.replace(/\/$/, "")}/${name}`;
  const name = (entry: Entry) =>
    ["folder", "file-system"].includes(entry.kind) ? (
      <Button variant="link" isInline isDisabled={isDisabled} onClick={() => void list(pathOf(entry))}>
        {entry.name}
      </Button>
    ) : (
      entry.name
    );
  const button = (entry: Entry) =>
    !["special", "unreadable"].includes(entry.kind) && (
      <Button
        variant="link"
        isInline
        isDisabled={isDisabled}
        aria-label={`Download ${entry.name}`}
        onClick={() => void download(pathOf(entry), entry)}
      >
        Download
      </Button>
    );
  return (
    <Modal isOpen variant="large" aria-labelledby={label} onClose={onClose}>
      <ModalHeader
        title="Restore files"
        labelId={label}
        description={description && `From ${description}. A folder is downloaded as a tar archive.`}
      />
      <ModalBody tabIndex={0} aria-label="Files">
        <PathField key={path} path={path} go={(to) => isDisabled || void list(to)} />
        <Content component="p" className="below" role="status">
          {activity && <Spinner isInline />} {activity}
        </Content>
        {warning && <Alert isInline variant="warning" title={warning} />}
        {error !== undefined && <Trouble error={error} />}
        {(entries.length > 0 || path !== "/") && (
          <Listing
            key={`entries ${path}`}
            label="files"
            rows={entries}
            keyOf={({ name }) => name}
            empty="The folder is empty."
            columns={[
              { title: "Name", by: ({ name }) => name, cell: (entry) => <span className="notes">{name(entry)}</span> },
              {
                title: "Size",
                by: ({ size }) => size ?? 0,
                cell: ({ size }) => typeof size === "number" && bytes(size),
              },
              {
                title: "Modified",
                by: ({ modified }) => modified ?? 0,
                cell: ({ modified }) => (modified && Math.abs(modified) < 1e11 ? moment(modified * 1000) : ""),
              },
              { title: "Details", cell: ({ kind, detail }) => (kind === "link" ? `Link to ${detail}` : detail) },
              { title: "Action", cell: button },
            ]}
          />
        )}
      </ModalBody>
      <ModalFooter>
        <Button variant="secondary" isDisabled={isDisabled || path === "/"} onClick={() => void list(parentOf(path))}>
          Up
        </Button>
        <Button variant="link" onClick={onClose}>
          Done
        </Button>
      </ModalFooter>
    </Modal>
  );
}
