/** Adds a node, and sets or replaces the witness. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { TextField } from "../../parts/fields";
import { Browse } from "../../parts/hosts";
import { allDone, Process } from "../../parts/process";
import type { Cluster } from "./acts";
import { wrongToken } from "./token";

export const witnessOf = (cluster: Cluster) => cluster.voters.find((voter) => voter.witness)?.name;

export const AddNode = ({ onClose }: { onClose: () => void }) => (
  <Admit
    title="Add node"
    about="The host must reach the cluster's networks and SANs, and have the programs that the roles need."
    label="Join token"
    purpose="join"
    send={(token) => answerOf(client.POST("/api/v1/cluster/nodes", { body: { token } }))}
    onClose={onClose}
  />
);

export function SetWitness({ cluster, onClose }: { cluster: Cluster; onClose: () => void }) {
  const [previous] = useState(witnessOf(cluster));
  return (
    <Admit
      title={previous ? "Replace witness" : "Set witness"}
      about={
        previous
          ? `The new witness takes over the quorum vote of ${previous}. Roles keep running.`
          : "The witness is a host outside the cluster, usually the SAN. It breaks the tie when nodes lose contact. A new witness replaces any previous one."
      }
      label="Witness token"
      purpose="witness"
      send={(token) => answerOf(client.POST("/api/v1/cluster/witness", { body: { token } }))}
      onClose={onClose}
    />
  );
}

interface AdmitProps {
  title: string;
  about: string;
  label: string;
  purpose: "join" | "witness";
  send: (token: string) => Promise<Schemas["ProcessReport"]>;
  onClose: () => void;
}

function Admit({ title, about, label, purpose, send, onClose }: AdmitProps) {
  const [token, setToken] = useState("");
  const [report, setReport] = useState<Schemas["ProcessReport"]>();
  const wrong = wrongToken(token, purpose);
  const save = async () => {
    // A token works once, so the dialog ends with the report even if a step has failed.
    if (report) return true;
    setReport(await send(token.trim()));
    return false;
  };
  const close = report && (allDone(report) ? "Done" : "Dismiss");
  return (
    <FormDialog
      title={title}
      about={about}
      save={close ?? title}
      done={Boolean(report)}
      wrong={!token || Boolean(wrong)}
      onSave={save}
      onClose={onClose}
    >
      {report ? (
        <Process report={report} />
      ) : (
        <>
          <Browse label="Use a known host" purpose={purpose} onToken={setToken} />
          <TextField
            label={label}
            value={token}
            onChange={setToken}
            wrong={wrong}
            help={`Create the token on that host's Cluster page or with \`sanctum host token --for ${purpose}\`.`}
            autoComplete="off"
            required
          />
        </>
      )}
    </FormDialog>
  );
}
