/** The dialogs that create and change a site. */

import { useState } from "react";
import { client } from "../../api/client";
import { CheckField, LinesField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { type Closable, tokensOf, Workflow } from "../../parts/workflow";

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
