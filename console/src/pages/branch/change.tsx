/** What this host does as a client of its branch: where it looks for content, and how much it keeps. */

import { useState } from "react";
import type { Schemas } from "../../api/client";
import { FormDialog } from "../../parts/dialog";
import { ChoiceField, TextField } from "../../parts/fields";
import { Rows } from "../../parts/rows";
import { Theirs } from "../../parts/theirs";
import { bytes, sizeOf } from "../../parts/words";
import { useBranchEdit } from "./settings";

type Mode = Schemas["BranchMode"];

/** Where content is looked for before its server is asked. */
export const MODES: Record<Mode, [string, string]> = {
  disabled: ["Disabled", "Applications download everything from the content server."],
  local: ["Local", "Uses only this host's cache."],
  distributed: ["Distributed", "Also retrieves content from peers on the local subnet. For branches without a server."],
  hosted: [
    "Hosted",
    "Also retrieves content from a hosted cache, which stores what any client in the branch has downloaded.",
  ],
};

interface Props {
  settings: Schemas["BranchSettings"];
  onClose: () => void;
}

interface Server {
  address: string;
  thumbprint: string;
  port: string;
}

const digits = (thumbprint: string) => thumbprint.replace(/[:\s]/g, "");

/** What is wrong with each field of a server. */
function wrongServer({ address, thumbprint, port }: Server) {
  const isHost = /^(\[[0-9a-f:.]+\]|[\w.-]+)(:[1-9]\d{0,4})?$|^[0-9a-f:.]+$/i.test(address.trim());
  return {
    address: address !== "" && !isHost && "Enter a host name or an IP address, with an optional port.",
    thumbprint:
      thumbprint !== "" && !/^[0-9a-f]{64}$/i.test(digits(thumbprint)) && "Enter 64 hexadecimal digits (SHA-256).",
    port:
      port !== "" &&
      !(/^\d+$/.test(port) && Number(port) >= 1 && Number(port) <= 65535) &&
      "Enter a number from 1 to 65535.",
  };
}

export function ChangeMode({ settings, onClose }: Props) {
  const [mode, setMode] = useState(settings.settings.mode);
  const [servers, setServers] = useState(
    (settings.settings.server ?? []).map(({ address, thumbprint, tls_port }) => ({
      address,
      thumbprint: thumbprint ?? "",
      port: tls_port ? String(tls_port) : "",
    })),
  );
  const server = servers.map(({ address, thumbprint, port }) => ({
    address: address.trim(),
    ...(thumbprint && { thumbprint: digits(thumbprint).toLowerCase() }),
    ...(port && { tls_port: Number(port) }),
  }));
  const edit = useBranchEdit(
    settings,
    ({ mode, server }) => ({ mode, servers: server ?? [] }),
    () => ({ mode, ...(mode === "hosted" && { server }) }),
  );
  const wrong = servers.some((each) => !each.address.trim() || Object.values(wrongServer(each)).some(Boolean));
  return (
    <FormDialog
      title="Change client mode"
      about="The mode determines where this host looks for content before it downloads from the content server."
      save="Save"
      wrong={mode === "hosted" && wrong}
      onSave={edit.submit}
      onClose={onClose}
    >
      <ChoiceField
        label="Mode"
        value={mode}
        onChange={setMode}
        options={Object.entries(MODES).map(([mode, [words, about]]) => [mode as Mode, words, about])}
      />
      {mode === "hosted" && (
        <>
          {servers.length === 0
            ? "A hosted cache on the local subnet is discovered automatically. Add a server to use one on another subnet."
            : "The first server that responds is used."}
          <Rows
            one="Server"
            rows={servers}
            onChange={setServers}
            fresh={{ address: "", thumbprint: "", port: "" }}
            fields={(server, change) => <ServerFields server={server} change={change} />}
          />
        </>
      )}
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}

function ServerFields({ server, change }: { server: Server; change: (to: Partial<Server>) => void }) {
  const wrong = wrongServer(server);
  return (
    <>
      <TextField
        label="Host name or address"
        value={server.address}
        onChange={(address) => change({ address })}
        placeholder="cache.branch.example"
        wrong={wrong.address}
        required
      />
      <TextField
        label="Certificate thumbprint"
        value={server.thumbprint}
        onChange={(thumbprint) => change({ thumbprint })}
        help="Shown on the server's Content server page. Leave empty if a trusted CA signed the certificate."
        wrong={wrong.thumbprint}
      />
      <TextField
        label="HTTPS port for offers"
        type="number"
        value={server.port}
        onChange={(port) => change({ port })}
        placeholder={server.thumbprint ? "443" : ""}
        help="The default is 443 if a thumbprint is set. Otherwise offers use HTTP."
        wrong={wrong.port}
      />
    </>
  );
}

const isWhole = (text: string, least: number, most: number) =>
  /^\d+$/.test(text) && Number(text) >= least && Number(text) <= most;

/** "5 %" or "20 GiB", as the settings have it. */
function shareOf(text: string): { percent: number } | { bytes: number } | undefined {
  const percent = /^\s*(\d+)\s*%\s*$/.exec(text)?.[1];
  if (percent !== undefined) return isWhole(percent, 1, 100) ? { percent: Number(percent) } : undefined;
  const size = sizeOf(text);
  return size === undefined ? undefined : { bytes: size };
}

export function ChangeLimits({ settings, onClose }: Props) {
  const { cache, latency_ms, min_bytes } = settings.settings;
  const before = { size: cache.bytes ? bytes(cache.bytes) : `${cache.percent}%`, least: bytes(min_bytes) };
  const [size, setSize] = useState(before.size);
  const [days, setDays] = useState(String(cache.days));
  const [least, setLeast] = useState(before.least);
  const [latency, setLatency] = useState(String(latency_ms));
  const share = shareOf(size);
  const smallest = /^\s*0\s*b?\s*$/i.test(least) ? 0 : sizeOf(least);
  const wrong = {
    size: !share && "Enter a percentage or a size, such as 5% or 20 GiB.",
    days: !isWhole(days, 1, 65535) && "Enter a number from 1 to 65535.",
    least: smallest === undefined && "Enter a size, such as 64 KiB.",
    latency: !isWhole(latency, 0, 60000) && "Enter a number from 0 to 60000.",
  };
  const edit = useBranchEdit(
    settings,
    ({ cache, latency_ms, min_bytes }) => ({ cache, latency_ms, min_bytes }),
    ({ cache: { directory, percent, bytes } }) => ({
      cache: { directory, percent, ...(size === before.size ? { bytes } : share), days: Number(days) },
      latency_ms: Number(latency),
      // What is shown is rounded.
      ...(least !== before.least && { min_bytes: smallest }),
    }),
  );
  return (
    <FormDialog
      title="Edit cache limits"
      save="Save"
      wrong={Object.values(wrong).some(Boolean)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <TextField
        label="Cache size"
        value={size}
        onChange={setSize}
        wrong={wrong.size}
        help="A percentage of the disk, or a size. The least recently used content is evicted first."
        required
      />
      <TextField label="Retention (days)" type="number" value={days} onChange={setDays} wrong={wrong.days} required />
      <TextField label="Minimum content size" value={least} onChange={setLeast} wrong={wrong.least} required />
      <TextField
        label="Latency threshold (ms)"
        type="number"
        value={latency}
        onChange={setLatency}
        wrong={wrong.latency}
        help="Servers that respond faster than this bypass the branch cache. Enter 0 to always use the cache."
        required
      />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}
