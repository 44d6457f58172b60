/** Uploads large files to this node, in chunks. */

import { Progress } from "@patternfly/react-core";
import { useEffect, useRef, useState } from "react";
import { client } from "../api/client";
import { answerOf } from "./act";
import { bytes } from "./words";

const CHUNK_BYTES = 4 * 2 ** 20;
const CHUNK_TIMEOUT_MS = 300_000;
/** Attempts for each chunk after network errors, and the pause between them. */
const ATTEMPTS = 30;
const PAUSE_MS = 2000;

async function sendChunk(upload: string, file: File, offset: number, signal: AbortSignal) {
  const chunk = await file
    .slice(offset, offset + CHUNK_BYTES)
    .arrayBuffer()
    .catch(() => {
      throw {
        code: "invalid-request",
        what: `Cannot read ${file.name}`,
        next_step: "Close the programs that use the file, and select it again.",
      };
    });
  for (let attempt = 1; ; attempt++) {
    const request = client.PUT("/api/v1/uploads/{upload}", {
      params: { path: { upload }, query: { offset } },
      headers: { "content-type": "application/octet-stream" },
      // The generated type of a binary body is a string.
      body: "",
      bodySerializer: () => new Blob([chunk]),
      signal: AbortSignal.any([signal, AbortSignal.timeout(CHUNK_TIMEOUT_MS)]),
    });
    try {
      return await answerOf(request);
    } catch (error) {
      if (!(error instanceof Error) || signal.aborted || attempt === ATTEMPTS) throw error;
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
  }
}

/** The path of a file in a selected or dropped folder. The drop zone sets `path`. */
export const pathOf = (file: File & { path?: string }) =>
  (file.webkitRelativePath || file.path || file.name).replace(/^\.?\//, "");

function uploadOf(file: File) {
  const directory = pathOf(file).split("/").slice(0, -1).join("/");
  return { name: file.name, size: file.size, ...(directory && { directory, optional: true }) };
}

/** A failure is harmless: the node deletes unused uploads after an hour. */
const remove = (upload: string) =>
  client.DELETE("/api/v1/uploads/{upload}", { params: { path: { upload } }, keepalive: true }).catch(() => {});

/** The uploads of a dialog or wizard. Closing it aborts the transfer and deletes the uploads that no task uses. */
export function useUploads() {
  const own = useRef({ ids: new Map<File, string>(), closed: new AbortController(), inUse: false }).current;
  const [sent, setSent] = useState<{ file: File; offset: number }>();
  useEffect(() => {
    own.closed = new AbortController();
    const { signal } = own.closed;
    const unused = () => (own.inUse ? [] : [...own.ids.values()]);
    const discard = () => unused().forEach(remove);
    window.addEventListener("beforeunload", (event) => unused().length && event.preventDefault(), { signal });
    window.addEventListener("pagehide", discard, { signal });
    return () => {
      own.closed.abort();
      discard();
    };
  }, [own]);

  /** Makes the node hold exactly these files, and returns their upload IDs. An interrupted upload is resumed. */
  const send = async (files: File[]) => {
    const { signal } = own.closed;
    for (const [file, id] of own.ids) if (!files.includes(file) && own.ids.delete(file)) await remove(id);
    const held = await answerOf(client.GET("/api/v1/uploads"));
    const ids = [];
    try {
      for (const file of files) {
        const { id, received } =
          held.find(({ id }) => id === own.ids.get(file)) ??
          (await answerOf(client.POST("/api/v1/uploads", { body: uploadOf(file), signal })));
        own.ids.set(file, id);
        for (let offset = received; offset < file.size; offset += CHUNK_BYTES) {
          setSent({ file, offset });
          await sendChunk(id, file, offset, signal);
        }
        ids.push(id);
      }
    } finally {
      setSent(undefined);
    }
    signal.throwIfAborted();
    return ids;
  };

  /** Sends the files, and runs a task that deletes the uploads when it succeeds. */
  const consume = async (files: File[], task: (ids: string[]) => Promise<unknown>) => {
    const ids = await send(files);
    own.inUse = true;
    try {
      await task(ids);
      own.ids.clear();
    } finally {
      own.inUse = false;
      if (own.closed.signal.aborted) own.ids.forEach(remove);
    }
  };

  const progress = sent && (
    <Progress
      title={`Uploading ${sent.file.name}: ${bytes(sent.offset)} of ${bytes(sent.file.size)}`}
      value={Math.floor((100 * sent.offset) / sent.file.size)}
    />
  );
  return { send, consume, progress };
}

export type Uploads = ReturnType<typeof useUploads>;
