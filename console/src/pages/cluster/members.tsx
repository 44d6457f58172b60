/** Adds a node, and sets or replaces the witness. */

import { useState } from "react";
import { client } from "../../api/client";
import { ChoiceField, TextField } from "../../parts/fields";
import { Browse } from "../../parts/hosts";
import { type Closable, Workflow } from "../../parts/workflow";
import type { Cluster } from "./acts";
import { hasLogin, hasLun, LoginFields, LunFields, loginOf, lunOf, useArrayLun } from "./array";
import { wrongToken } from "./token";

export const witnessOf = (cluster: Cluster) => cluster.voters.find((voter) => voter.witness)?.name;

export function AddNode({ onClose }: Closable) {
  const [token, setToken] = useState("");
  return (
    <Workflow
      title="Add node"
      about="The host must reach the cluster's networks and SANs, and have the programs that the roles need."
      wrong={!token || Boolean(wrongToken(token, "join"))}
      send={() => client.POST("/api/v1/cluster/nodes", { body: { token: token.trim() } })}
      onClose={onClose}
    >
      <TokenFields label="Join token" purpose="join" value={token} onChange={setToken} />
    </Workflow>
  );
}

export function SetWitness({ cluster, onClose }: Closable & { cluster: Cluster }) {
  const [previous] = useState(witnessOf(cluster));
  const [kind, setKind] = useState<"host" | "disk">(cluster.disk_witness ? "disk" : "host");
  const [token, setToken] = useState("");
  const lun = useArrayLun();
  const isDisk = kind === "disk";
  const send = () =>
    isDisk
      ? client.POST("/api/v1/cluster/witness/disk", { body: { ...lunOf(lun.values), ...loginOf(lun.values) } })
      : client.POST("/api/v1/cluster/witness", { body: { token: token.trim() } });
  return (
    <Workflow
      title={previous ? "Replace witness" : "Set witness"}
      about={
        previous
          ? "The new witness takes over the quorum vote of the current one. Roles keep running."
          : "The witness is a third vote, which breaks the tie when nodes lose contact."
      }
      wrong={isDisk ? !hasLun(lun.values) || !hasLogin(lun.values) : !token || Boolean(wrongToken(token, "witness"))}
      send={send}
      onClose={onClose}
    >
      <ChoiceField
        label="Type"
        value={kind}
        onChange={setKind}
        options={[
          ["host", "Host", "A Sanctum host outside the cluster, usually the SAN."],
          ["disk", "Disk", "A blank LUN of at least 2 GB on an iSCSI array."],
        ]}
      />
      {isDisk ? (
        <>
          <LoginFields form={lun} />
          <LunFields form={lun} />
        </>
      ) : (
        <TokenFields label="Witness token" purpose="witness" value={token} onChange={setToken} />
      )}
    </Workflow>
  );
}

interface TokenProps {
  label: string;
  purpose: "join" | "witness";
  value: string;
  onChange: (token: string) => void;
}

const TokenFields = ({ purpose, ...field }: TokenProps) => (
  <>
    <Browse label="Use a known host" purpose={purpose} onToken={field.onChange} />
    <TextField
      {...field}
      wrong={wrongToken(field.value, purpose)}
      help={`Create the token on that host's Cluster page or with \`sanctum host token --for ${purpose}\`.`}
      autoComplete="off"
      required
    />
  </>
);
