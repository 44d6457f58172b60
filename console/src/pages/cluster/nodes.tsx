/** Nodes: the hosts of the cluster. */

import { Stack } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { useState } from "react";
import { Link } from "wouter";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Ask, type Question } from "../../parts/dialog";
import { Facts } from "../../parts/facts";
import { yesNo } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { Nothing } from "../../parts/trouble";
import { View } from "../../parts/view";
import { type Asked, type Cluster, useMayAct } from "./acts";
import { Roles } from "./roles";
import { Actions, EventsOf, Part, State } from "./shown";

type Node = Schemas["NodeView"];

function useActions(ask: Asked) {
  const administrator = useMayAct("administrator");
  const act = useAct();
  return (node: Node): IAction[] => {
    if (!administrator) return [];
    const path = { node: node.name };
    const wish = (wish: Schemas["NodeWish"], done: string) => () =>
      void act(done, () =>
        answerOf(client.PATCH("/api/v1/cluster/nodes/{node}", { params: { path }, body: { wish } })),
      );
    // One that does not answer is left behind as it is.
    const force = node.state === "down";
    const removal = {
      title: `Evict ${node.name} from the cluster?`,
      lost: force
        ? "The node is down. If it comes back, choose Forget cluster on its Maintenance page."
        : "The node leaves the cluster. You can add it again with a new join token.",
      act: "Evict",
      done: `Node ${node.name} evicted`,
      type: node.name,
      work: () => answerOf(client.DELETE("/api/v1/cluster/nodes/{node}", { params: { path, query: { force } } })),
    };
    const idle = ["paused", "draining", "drained"].includes(node.state);
    return [
      ...(idle
        ? [{ title: "Resume", onClick: wish("active", `Node ${node.name} resumed`) }]
        : [
            {
              title: "Drain",
              onClick: wish("drained", `Draining node ${node.name}`),
            },
            { title: "Pause", onClick: wish("paused", `Node ${node.name} paused`) },
          ]),
      // First its roles have to be somewhere else.
      {
        title: "Evict",
        isDanger: true,
        isDisabled: node.roles.length > 0 && !force,
        onClick: () => ask(removal),
      },
    ];
  };
}

export function Nodes({ cluster, ask }: { cluster: Cluster; ask: Asked }) {
  return (
    <Listing
      label="nodes"
      rows={cluster.nodes}
      keyOf={(node) => node.name}
      columns={[
        {
          title: "Name",
          by: (node) => node.name,
          cell: (node) => <Link href={`/node/${encodeURIComponent(node.name)}`}>{node.name}</Link>,
        },
        { title: "Status", by: (node) => node.state, cell: (node) => <State state={node.state} /> },
        { title: "Roles", cell: (node) => node.roles.join(", ") || "None" },
        { title: "Addresses", cell: (node) => node.addresses.join(", ") },
        { title: "Version", cell: (node) => node.version },
      ]}
      actions={useActions(ask)}
      empty="The cluster reports no nodes."
    />
  );
}

/** What it has for virtual machines, in a few words. */
function roomOf({ machines }: Node) {
  if (!machines) return "";
  if (!machines.qemu) return "None: QEMU is not installed";
  const gib = (mebibytes: number) => (mebibytes / 1024).toFixed(1);
  const how = machines.accelerated ? "" : ", no hardware virtualization (KVM)";
  return `${gib(machines.free)} of ${gib(machines.memory)} GiB free, QEMU ${machines.qemu}${how}`;
}

export function NodePage({ cluster, name }: { cluster: Cluster; name: string }) {
  const [question, setQuestion] = useState<Question>();
  const actions = useActions(setQuestion);
  const node = cluster.nodes.find((node) => node.name === name);
  const back = <Link href="/">{`Cluster ${cluster.name}`}</Link>;
  if (!node) {
    return (
      <View title={name} about={back}>
        <Nothing title="Node not found">The node may have been evicted.</Nothing>
      </View>
    );
  }
  const vote = cluster.voters.find((voter) => voter.name === node.name);
  const silent = cluster.networks.filter((network) => network.silent.includes(node.name));
  const here = { ...cluster, roles: cluster.roles.filter((role) => role.node === node.name) };
  return (
    <View title={node.name} about={back} actions={<Actions items={actions(node)} />}>
      <Stack hasGutter>
        <Part title="Summary">
          <Facts
            facts={[
              ["Status", <State key="state" state={node.state} />],
              ["Quorum vote", vote ? (vote.silent ? `Not responding: ${vote.silent}` : "Active") : "None"],
              ["Leader", yesNo(cluster.leader === node.name)],
              ["Addresses", node.addresses.join(", ")],
              ["Unreachable on", silent.map((network) => network.subnet).join(", ")],
              ["Version", node.version],
              ["VM capacity", roomOf(node)],
            ]}
          />
        </Part>
        <Part title="Roles on this node">
          <Roles cluster={here} ask={setQuestion} />
        </Part>
        <Part title="Recent events">
          <EventsOf subject={node.name} />
        </Part>
      </Stack>
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}
