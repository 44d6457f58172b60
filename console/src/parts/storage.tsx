/** What a device is made of: fields for a new one, used by the target wizard and by the page of devices. */

import { Button, FormGroup, List, ListItem } from "@patternfly/react-core";
import { useState } from "react";
import { api, problemOf, type Schemas } from "../api/client";
import { contentsOf } from "./contents";
import { CheckField, ChoiceField, SelectField, TextField } from "./fields";
import { type Rbd, RbdFields, rbdBacking, rbdDefaults } from "./rbd";
import { useMay } from "./session";
import { SpaceNote } from "./space";
import { Answered, Trouble } from "./trouble";
import { bytes, sizeOf } from "./words";

export interface Storage extends Rbd {
  type: "disk" | "optical";
  kind: "image" | "block" | "ram" | "rbd";
  existing: boolean;
  path: string;
  size: string;
  preallocated: boolean;
  blockSize: "512" | "4096";
  asynchronous: boolean;
  encrypt: boolean;
  forceRaw: boolean;
  cache: Schemas["CacheMode"];
  cacheLimit: string;
}

/** The same defaults as `sanctum device create image`. */
export const storageAtFirst: Storage = {
  ...rbdDefaults,
  type: "disk",
  kind: "image",
  existing: false,
  path: "",
  size: "",
  preallocated: false,
  blockSize: "512",
  asynchronous: true,
  encrypt: false,
  forceRaw: false,
  cache: "none",
  cacheLimit: "",
};

export const isRbd = ({ type, kind }: Storage) => type === "disk" && kind === "rbd";

export const hasCacheMode = ({ type, kind }: Storage) => type === "disk" && kind !== "rbd";

/** Whether the device gets a new image file or RBD image. */
export const createsImage = ({ type, kind, existing }: Storage) =>
  type === "disk" && (kind === "image" || kind === "rbd") && !existing;

const hasExistingData = ({ type, kind, existing }: Storage) =>
  type === "disk" && (kind === "block" || (kind === "image" && existing));

const WHOLE_PATH = "Enter an absolute path, starting with /.";

/** What is wrong with location and sizes; nothing where all is well. */
export function wrongPlace(storage: Storage): { path?: string; size?: string; cacheLimit?: string } {
  const wrong: { path?: string; size?: string; cacheLimit?: string } = {};
  const needsPath =
    storage.type === "optical" || storage.kind === "block" || (storage.kind === "image" && storage.existing);
  if (needsPath && !storage.path) wrong.path = "Enter a path.";
  if (storage.path && !storage.path.startsWith("/")) wrong.path = WHOLE_PATH;
  if (isRbd(storage) && (!storage.pool.trim() || (storage.existing && !storage.image.trim())))
    wrong.path = "Enter the pool and the image name.";
  const needsSize = createsImage(storage) || (storage.type === "disk" && storage.kind === "ram");
  if (needsSize) {
    const size = sizeOf(storage.size);
    if (size === undefined) wrong.size = "Enter a size, such as 20 GiB.";
    else if (size % Number(storage.blockSize)) wrong.size = `Enter a multiple of ${storage.blockSize} bytes.`;
  }
  if (storage.cache === "write-back" && storage.cacheLimit && sizeOf(storage.cacheLimit) === undefined)
    wrong.cacheLimit = "Enter a size, such as 512 MiB.";
  return wrong;
}

/** The request that makes the device. */
export function deviceOf(name: string, storage: Storage): Schemas["NewDevice"] {
  const { path, existing, asynchronous, cache, cacheLimit } = storage;
  if (storage.type === "optical") return { name, backing: { kind: "iso", path }, asynchronous };
  const limit = cache === "write-back" ? sizeOf(cacheLimit) : undefined;
  const raw = hasExistingData(storage) && storage.forceRaw && { force_raw: true };
  const more = { cache, ...raw, ...(limit && { cache_limit: limit }), ...(storage.encrypt && { encrypt: true }) };
  const block_size = Number(storage.blockSize);
  if (storage.kind === "block") return { name, backing: { kind: "block", path }, asynchronous, ...more };
  const size = sizeOf(storage.size) ?? 0;
  if (storage.kind === "ram") return { name, backing: { kind: "ram", size, block_size }, asynchronous, ...more };
  if (storage.kind === "rbd") return { name, backing: rbdBacking(storage, size, block_size), asynchronous, ...more };
  const provisioning = storage.preallocated ? "preallocated" : "thin";
  const place = path ? { path } : {};
  const image = existing ? { existing, block_size } : { size, existing, provisioning, block_size };
  return {
    name,
    backing: { kind: "image", ...place, ...image } as Schemas["NewDevice"]["backing"],
    asynchronous,
    ...more,
  };
}

interface Props {
  storage: Storage;
  change: (to: Partial<Storage>) => void;
}

export function TypeFields({ storage, change }: Props) {
  const administrator = useMay("administrator");
  const all = [
    ["disk", "Hard disk", "A writable disk."],
    ["optical", "Optical drive", "A read-only CD/DVD drive backed by an ISO image."],
  ] as const;
  return (
    <ChoiceField
      label="Storage type"
      value={storage.type}
      onChange={(type) => change({ type, path: "" })}
      options={all.filter(([type]) => administrator || type === "disk")}
    />
  );
}

export function KindFields({ storage, change }: Props) {
  const administrator = useMay("administrator");
  const all = [
    ["image", "Image file", "A file on this host. It can be expanded later."],
    ["block", "Physical disk", "A disk, partition or logical volume on this host."],
    ["ram", "RAM disk", "Stored in memory. All data is lost when the service restarts."],
    ["rbd", "Ceph RBD", "An image in a Ceph cluster. All gateways of the group serve it."],
  ] as const;
  return (
    <ChoiceField
      label="Device type"
      value={storage.kind}
      onChange={(kind) => change({ kind, path: "", ...(kind === "rbd" && { cache: "none" }) })}
      options={all.filter(([kind]) => administrator || kind !== "block")}
    />
  );
}

export function PlaceFields({ storage, change }: Props) {
  const administrator = useMay("administrator");
  const wrong = wrongPlace(storage);
  if (storage.type === "optical")
    return <FileField label="ISO image" value={storage.path} onChange={(path) => change({ path })} />;
  if (storage.kind === "block") return <DiskField value={storage.path} onChange={(path) => change({ path })} />;
  const size = (
    <TextField
      label="Size"
      value={storage.size}
      onChange={(size) => change({ size })}
      placeholder="20 GiB"
      wrong={storage.size !== "" && wrong.size}
      required
    />
  );
  if (storage.kind === "ram") return size;
  if (storage.kind === "rbd") return <RbdFields rbd={storage} change={change} size={size} />;
  return (
    <>
      {administrator && (
        <ChoiceField
          label="Image file"
          value={storage.existing ? "existing" : "new"}
          onChange={(which) => change({ existing: which === "existing", path: "" })}
          options={[
            ["new", "Create a new file"],
            ["existing", "Use an existing file", "The data in the file is preserved."],
          ]}
        />
      )}
      {storage.existing ? (
        <FileField label="File" value={storage.path} onChange={(path) => change({ path })} />
      ) : (
        <>
          {size}
          {administrator && (
            <TextField
              label="Path"
              value={storage.path}
              onChange={(path) => change({ path })}
              help="Optional. By default, the file is created in the service's image directory."
              wrong={storage.path !== "" && wrong.path}
            />
          )}
          <NewImageSpace storage={storage} />
        </>
      )}
    </>
  );
}

/** Free space for the image file that is about to be created, if there is one. */
export function NewImageSpace({ storage }: { storage: Storage }) {
  const enabled = storage.type === "disk" && storage.kind === "image" && !storage.existing && !wrongPlace(storage).path;
  // Only the directory matters, so typing the file name sends no requests.
  const query = storage.path ? { path: storage.path.replace(/[^/]*$/, "new.img") } : {};
  const space = api.useQuery("get", "/api/v1/capacity/image", { params: { query } }, { enabled });
  if (!enabled) return null;
  if (space.error) return <p>{`Free space is unknown: ${problemOf(space.error).what}`}</p>;
  return space.data && <SpaceNote space={space.data} added={sizeOf(storage.size) ?? 0} thick={storage.preallocated} />;
}

export function OptionFields({ storage, change }: Props) {
  const image = storage.type === "disk" && storage.kind === "image";
  return (
    <>
      <CheckField
        label="Asynchronous I/O"
        help="Run several I/O operations in parallel. If disabled, the queue depth is 1."
        value={storage.asynchronous}
        onChange={(asynchronous) => change({ asynchronous })}
      />
      {storage.type === "disk" && (
        <CheckField
          label="Encrypt data at rest"
          help="The service generates and stores the key. Without the key, the data is unreadable. Encryption cannot be enabled later."
          value={storage.encrypt}
          onChange={(encrypt) => change({ encrypt })}
        />
      )}
      {hasExistingData(storage) && (
        <CheckField
          label="Force raw"
          help="Serve the data as it is, even if it looks like qcow2, VHDX or a copy of an encrypted device."
          value={storage.forceRaw}
          onChange={(forceRaw) => change({ forceRaw })}
        />
      )}
      {image && !storage.existing && (
        <CheckField
          label="Thick provisioning"
          help="Allocate all space now. By default, space is allocated as data is written (thin provisioning)."
          value={storage.preallocated}
          onChange={(preallocated) => change({ preallocated })}
        />
      )}
      {storage.type === "disk" && storage.kind !== "block" && (
        <SelectField
          label="Block size"
          value={storage.blockSize}
          onChange={(blockSize) => change({ blockSize: blockSize as Storage["blockSize"] })}
          options={[
            ["512", "512 bytes (most compatible)"],
            ["4096", "4096 bytes"],
          ]}
        />
      )}
    </>
  );
}

export const caches: (readonly [Schemas["CacheMode"], string, string])[] = [
  ["none", "None", "Direct I/O that bypasses the host's page cache. Initiators flush the disk's own cache as usual."],
  ["write-through", "Write-through", "Reads are cached. A write is acknowledged once it is on stable storage."],
  [
    "write-back",
    "Write-back",
    "Reads and writes are cached. Writes that were not flushed are lost if the power fails.",
  ],
];

/** Whom persistent reservations belong to, with words for each. */
export const owners: (readonly [Schemas["ReservationsBy"], string, string])[] = [
  [
    "port",
    "Initiator name and ISID",
    "The SCSI standard. A host keeps its reservations if it reconnects with the same ISID.",
  ],
  [
    "initiator",
    "Initiator name only",
    "For hosts that use a new ISID at each login and would otherwise lose their reservations.",
  ],
];

export function CacheFields({ storage, change }: Props) {
  return (
    <>
      <ChoiceField label="Cache mode" value={storage.cache} onChange={(cache) => change({ cache })} options={caches} />
      {storage.cache === "write-back" && storage.kind !== "ram" && (
        <LimitField
          value={storage.cacheLimit}
          onChange={(cacheLimit) => change({ cacheLimit })}
          wrong={wrongPlace(storage).cacheLimit}
        />
      )}
    </>
  );
}

interface LimitProps {
  value: string;
  onChange: (value: string) => void;
  wrong?: string | false;
}

/** How much write-back may have in memory alone. */
export const LimitField = (props: LimitProps) => (
  <TextField
    label="Write-back cache limit"
    placeholder="256 MiB"
    help="The most data that a power failure can lose. Above half of this limit, writes are throttled to the disk's speed."
    {...props}
  />
);

/** In the list of disks: none of them. */
const OTHER = "other";

/** A disk that nothing uses, or whatever has a path: a partition, a volume. */
function DiskField({ value, onChange }: { value: string; onChange: (path: string) => void }) {
  const disks = api.useQuery("get", "/api/v1/disks");
  const [other, setOther] = useState(false);
  const words = (disk: Schemas["Disk"]) => {
    const contents = contentsOf(disk);
    return `${disk.path}: ${bytes(disk.size)} ${disk.model}${contents ? ` (${contents})` : ""}`;
  };
  return (
    <Answered of={disks}>
      {(disks) => {
        const free = disks.filter((disk) => !disk.mounts.length && !disk.holders.length && !disk.read_only);
        // Whoever comes back to this step finds what was typed.
        const typed = other || (value !== "" && !free.some((disk) => disk.path === value));
        return (
          <>
            <SelectField
              label="Disk"
              value={typed ? OTHER : value}
              onChange={(path) => {
                setOther(path === OTHER);
                onChange(path === OTHER ? "" : path);
              }}
              options={[
                ["", free.length ? "Select a disk" : "No unused disks"],
                ...free.map((disk) => [disk.path, words(disk)] as const),
                [OTHER, "Other (enter a path)"],
              ]}
              help="Disks that are mounted or in use are not listed. Existing data is preserved."
            />
            {typed && <PathField label="Path" value={value} onChange={onChange} placeholder="/dev/disk/by-id/name" />}
          </>
        );
      }}
    </Answered>
  );
}

interface PathProps {
  label: string;
  value: string;
  onChange: (path: string) => void;
  placeholder: string;
}

const PathField = (props: PathProps) => (
  <TextField {...props} wrong={props.value !== "" && !props.value.startsWith("/") && WHOLE_PATH} required />
);

/** A file of the host, typed or found. */
function FileField({ label, value, onChange }: { label: string; value: string; onChange: (path: string) => void }) {
  const [folder, setFolder] = useState<string>();
  return (
    <>
      <PathField label={label} value={value} onChange={onChange} placeholder="/srv/images/file" />
      <Folder at={folder} onFolder={setFolder} onFile={onChange} />
    </>
  );
}

function Folder({
  at,
  onFolder,
  onFile,
}: {
  at?: string;
  onFolder: (path: string) => void;
  onFile: (path: string) => void;
}) {
  const listed = api.useQuery("get", "/api/v1/host/folder", { params: { query: at ? { folder: at } : {} } });
  const inside = (folder: string, name: string) => `${folder.replace(/\/$/, "")}/${name}`;
  const above = (folder: string) => folder.replace(/\/[^/]+\/?$/, "") || "/";
  if (listed.error && at) {
    return (
      <>
        <Trouble error={listed.error} />
        <Button variant="link" isInline onClick={() => onFolder(above(at))}>
          Parent directory
        </Button>
      </>
    );
  }
  return (
    <Answered of={listed}>
      {({ path, entries: all, more }) => {
        // What the service notes of an image lies beside it.
        const entries = all.filter(({ name }) => !/\.sanctum(\.atomic)?$/.test(name));
        return (
          <FormGroup role="group" label={`Files in ${path}`} fieldId="files">
            <List isPlain>
              {path !== "/" && (
                <ListItem>
                  <Button variant="link" isInline onClick={() => onFolder(above(path))}>
                    Parent directory
                  </Button>
                </ListItem>
              )}
              {entries.map((entry) => (
                <ListItem key={entry.name}>
                  <Button
                    variant="link"
                    isInline
                    onClick={() => (entry.folder ? onFolder : onFile)(inside(path, entry.name))}
                  >
                    {entry.folder ? `${entry.name}/` : entry.name}
                  </Button>{" "}
                  {typeof entry.size === "number" && bytes(entry.size)}
                </ListItem>
              ))}
              {entries.length === 0 && <ListItem>This directory is empty.</ListItem>}
              {more && <ListItem>Not all files are listed. Enter the path above.</ListItem>}
            </List>
          </FormGroup>
        );
      }}
    </Answered>
  );
}
