/** The dialogs that create and change a site. */

import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { client, requestTo } from "../../api/client";
import { answerOf } from "../../parts/act";
import { CheckField, ChoiceField, LinesField, SelectField, TextField } from "../../parts/fields";
import { optionsOf, useForm } from "../../parts/form";
import { useDiskFields } from "../../parts/mount-source";
import type { Service } from "../../parts/site";
import { followed } from "../../parts/task";
import { Answered } from "../../parts/trouble";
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

export function AddPool({ services, onClose }: Closable & { services: Service[] }) {
  const hosts = services.filter(({ role }) => role === "san").map(({ host }) => host);
  const separate = hosts.find((host) => !services.some((one) => one.host === host && one.role === "node"));
  const { values, bind } = useForm({
    name: "",
    type: "directory" as "directory" | "disk",
    path: "",
    host: separate ?? hosts[0] ?? "",
  });
  const { host } = values;
  const [name, isDisk] = [values.name.trim(), values.type === "disk"];
  const Request = requestTo(`${host}/san`);
  const unused = useQuery({
    queryKey: ["unused disks", host],
    queryFn: () => answerOf(client.GET("/api/v1/host/mounts", { Request })),
    enabled: isDisk,
    staleTime: "static",
    gcTime: 0,
  });
  const { fields, source } = useDiskFields(unused.data?.disks ?? [], host);
  const path = isDisk ? `/srv/sanctum/${name}` : values.path.trim();
  const send = async () => {
    if (isDisk && source) {
      const task = await answerOf(client.POST("/api/v1/host/mounts", { body: { name, source }, Request }));
      await followed(task, () => {}, { Request });
    }
    return client.POST("/api/v1/site/pools", { body: { name, path, host } });
  };
  const isTaken = services.some(({ pools }) => pools.includes(name));
  return (
    <Workflow
      title="Create pool"
      about="The cluster creates the disks of VMs in a pool. They are unavailable while the pool's host is down."
      wrong={!name || isTaken || !host || !(isDisk ? source : path)}
      send={send}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} wrong={isTaken && "A pool has this name."} required />
      <SelectField
        label="Host"
        {...bind("host")}
        options={optionsOf(hosts)}
        wrong={!hosts.length && "The site has no SAN."}
      />
      <ChoiceField
        label="Storage"
        {...bind("type")}
        options={[
          ["directory", "A directory"],
          ["disk", "An unused disk"],
        ]}
      />
      {isDisk ? (
        <Answered of={unused}>{() => fields}</Answered>
      ) : (
        <TextField
          label="Directory"
          {...bind("path")}
          placeholder="/srv/pool"
          help="A new or empty directory."
          required
        />
      )}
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
