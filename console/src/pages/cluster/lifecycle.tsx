/** Upgrading, forcing quorum, removing the witness and destroying the cluster. */

import type { IAction } from "@patternfly/react-table";
import { useState } from "react";
import { client } from "../../api/client";
import { answerOf } from "../../parts/act";
import { CheckField, TextField } from "../../parts/fields";
import type { Dialogs } from "../../parts/job";
import { type Closable, Workflow } from "../../parts/workflow";
import type { Cluster } from "./acts";
import { witnessOf } from "./members";

const UPGRADE = {
  title: "Enable the features of the installed release?",
  lost: "Install the release on all hosts first. Afterwards, they cannot return to an older release. Roles keep running.",
  act: "Upgrade cluster",
  done: "The cluster has the features of the installed release",
  work: () => answerOf(client.POST("/api/v1/cluster/upgrade")),
};

export function lifecycleActions(cluster: Cluster, { open, ask, onClose }: Dialogs): IAction[] {
  const props = { cluster, onClose };
  if (!cluster.quorum) return [{ title: "Force quorum", isDanger: true, onClick: () => open(<Force {...props} />) }];
  const witness = witnessOf(cluster);
  const removal = (
    <Workflow
      title="Remove witness"
      about={`Without a witness, a cluster of two nodes stops if one particular node fails.${cluster.disk_witness ? " The witness LUN is erased." : ""}`}
      send={() => client.DELETE("/api/v1/cluster/witness")}
      onClose={onClose}
    />
  );
  return [
    { title: UPGRADE.act, onClick: () => ask(UPGRADE) },
    ...(witness ? [{ title: "Remove witness", onClick: () => open(removal) }] : []),
    { title: "Destroy cluster", isDanger: true, onClick: () => open(<Destroy {...props} />) },
  ];
}

function Force({ cluster, onClose }: Closable & { cluster: Cluster }) {
  const [confirm, setConfirm] = useState("");
  return (
    <Workflow
      title="Force quorum"
      about={`${cluster.told_by} continues without the members that it cannot reach. Do this only if they are powered off and stay off: otherwise two clusters run the same roles.`}
      wrong={confirm !== cluster.name}
      send={() => client.POST("/api/v1/cluster/force", { body: { confirm } })}
      onClose={onClose}
    >
      <TextField label={`Type ${cluster.name} to confirm`} value={confirm} onChange={setConfirm} />
    </Workflow>
  );
}

function Destroy({ cluster, onClose }: Closable & { cluster: Cluster }) {
  const [typed, setTyped] = useState("");
  const [force, setForce] = useState(false);
  return (
    <Workflow
      title="Destroy cluster"
      about="The definitions of all roles and VMs are deleted, and the hosts become independent. The data on the disks is kept."
      wrong={typed !== cluster.name}
      send={() => client.DELETE("/api/v1/cluster", { params: { query: { force } } })}
      onClose={onClose}
    >
      <CheckField label="Continue although roles exist or hosts are down" value={force} onChange={setForce} />
      <TextField label={`Type ${cluster.name} to confirm`} value={typed} onChange={setTyped} />
    </Workflow>
  );
}
