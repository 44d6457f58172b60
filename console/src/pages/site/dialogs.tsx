/** The dialogs that create and change a site. */

import { type ReactNode, useState } from "react";
import { client, type Schemas } from "../../api/client";
import { type Asked, answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, LinesField, SelectField, TextField } from "../../parts/fields";
import { optionsOf, useForm } from "../../parts/form";
import { allDone, Process } from "../../parts/process";
import type { Service } from "../../parts/site";

type Report = Schemas["ProcessReport"];
type Closable = { onClose: () => void };

interface WorkflowProps extends Closable {
  title: string;
  about: string;
  wrong?: boolean;
  send: () => Asked<Report>;
  children: ReactNode;
}

/** A form that ends with the report of its steps, because tokens work only once. */
function Workflow({ title, send, children, ...dialog }: WorkflowProps) {
  const [report, setReport] = useState<Report>();
  const save = async () => {
    if (!report) setReport(await answerOf(send()));
    return Boolean(report);
  };
  const close = report && (allDone(report) ? "Done" : "Dismiss");
  return (
    <FormDialog {...dialog} title={title} save={close ?? title} done={Boolean(report)} onSave={save}>
      {report ? <Process report={report} /> : children}
    </FormDialog>
  );
}

/** A token may be broken over several lines. */
const tokensOf = (text: string) =>
  text
    .split(/(?<=^|\s)(?=sanctum-)/)
    .map((token) => token.trim())
    .filter(Boolean);

const TOKENS = "One token for each host, from `sanctum site prepare` on that host.";

export function CreateSite({ cluster, onClose }: Closable & { cluster?: string }) {
  const { values, bind } = useForm({ name: cluster ?? "", address: "", tokens: "", path: "" });
  const [name, address, path] = [values.name.trim(), values.address.trim(), values.path.trim()];
  const body = {
    name,
    addresses: address ? [address] : [],
    hosts: tokensOf(values.tokens),
    pool_path: path || undefined,
  };
  const about = cluster
    ? `Cluster ${cluster} becomes a site. Its roles keep running.`
    : "One host is a complete site. You can add hosts later.";
  return (
    <Workflow
      title="Create site"
      about={about}
      wrong={!name}
      send={() => client.POST("/api/v1/site", { body })}
      onClose={onClose}
    >
      {!cluster && <TextField label="Name" {...bind("name")} required />}
      {!cluster && (
        <TextField
          label="Site address"
          {...bind("address")}
          placeholder="10.0.1.100/24"
          help="Optional. A free address at which the web console answers, whichever node fails."
        />
      )}
      <LinesField label="Other hosts" {...bind("tokens")} help={TOKENS} />
      <TextField
        label="Pool directory"
        {...bind("path")}
        placeholder="/srv/pool"
        help="Optional. A new or empty directory for VM disks: on the first SAN that is not a node, otherwise on this host."
      />
    </Workflow>
  );
}

export function AddHosts({ onClose }: Closable) {
  const [text, setText] = useState("");
  const tokens = tokensOf(text);
  return (
    <Workflow
      title="Add hosts"
      about="VMs keep running. A site without a witness gets one if a new host can be it."
      wrong={!tokens.length}
      send={() => client.POST("/api/v1/site/hosts", { body: { tokens } })}
      onClose={onClose}
    >
      <LinesField label="Tokens" value={text} onChange={setText} help={TOKENS} />
    </Workflow>
  );
}

export function AddPool({ services, onClose }: Closable & { services: Service[] }) {
  const hosts = services.filter(({ role }) => role === "san").map(({ host }) => host);
  const separate = hosts.find((host) => !services.some((one) => one.host === host && one.role === "node"));
  const { values, bind } = useForm({ name: "", path: "", host: separate ?? hosts[0] ?? "" });
  const body = { name: values.name.trim(), path: values.path.trim(), host: values.host };
  return (
    <Workflow
      title="Create pool"
      about="The cluster creates the disks of VMs in a pool. They are unavailable while the pool's host is down."
      wrong={!body.name || !body.path || !body.host}
      send={() => client.POST("/api/v1/site/pools", { body })}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} required />
      <SelectField
        label="Host"
        {...bind("host")}
        options={optionsOf(hosts)}
        wrong={!hosts.length && "The site has no SAN."}
      />
      <TextField
        label="Directory"
        {...bind("path")}
        placeholder="/srv/pool"
        help="A new or empty directory."
        required
      />
    </Workflow>
  );
}

export function RemoveHost({ host, onClose }: Closable & { host: string }) {
  const [force, setForce] = useState(false);
  const send = () => client.DELETE("/api/v1/site/hosts/{host}", { params: { path: { host }, query: { force } } });
  return (
    <Workflow
      title="Remove host"
      about={`The site will no longer run roles on ${host} or manage it. The data on the host is kept.`}
      send={send}
      onClose={onClose}
    >
      <CheckField label="The host is down" value={force} onChange={setForce} />
    </Workflow>
  );
}
