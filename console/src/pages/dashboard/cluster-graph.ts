/** The topology of a cluster: nodes, networks, and the SANs and witness. */

import type { Schemas } from "../../api/client";
import { labelOf } from "../../parts/labels";
import { some } from "../../parts/words";
import { type Box, type Graph, grouped, inSubnet, type Tone, unknown } from "./graph";

type Cluster = Schemas["ClusterView"];
type Network = Schemas["NetworkView"];
/** Whether a health check fails. */
type Fails = (name: string, subject: string) => boolean;

const toneOf = (state: string): Tone => (state === "up" ? "ok" : state === "down" ? "critical" : "warning");

export function clusterGraph(cluster: Cluster, checks: Schemas["HealthCheck"][]): Graph {
  const fails: Fails = (name, subject) => checks.some((check) => check.name === name && check.subject === subject);
  // A host that is up can have problems of its own, such as a full file system. The most severe check is first.
  const withProblems = (box: Box): Box => {
    const own = checks.filter((check) => check.host === box.name);
    if (!own[0] || box.tone === "critical") return box;
    return { ...box, tone: own[0].severity, notes: [some(own.length, "problem"), ...(box.notes ?? [])] };
  };
  // A witness sends no heartbeats and logs in to no SAN.
  const isNode = cluster.nodes.some((node) => node.name === cluster.told_by);
  const monitored = (box: Box): Box =>
    isNode || box.tone !== "ok" ? box : { ...box, state: "Not monitored here", tone: "idle" };
  // Without quorum, the replicated state may be out of date.
  const current = (box: Box): Box => {
    if (cluster.quorum) return box;
    return box.name === cluster.told_by ? { ...unknown(box), state: "No quorum", tone: "critical" } : unknown(box);
  };
  const portals = new Set(cluster.disks.flatMap((disk) => disk.portals ?? []));
  const routed = [...portals].filter((portal) => !networkOf(cluster, portal));
  const paths = routed.map((name): Box => {
    const state = fails("path-lost", name) ? "down" : "up";
    return { name, state: labelOf(state), tone: toneOf(state), notes: ["Storage path"] };
  });
  const networks = [...cluster.networks.map(networkBox), ...paths].map(monitored);
  const storage = [...sanBoxes(cluster, fails).map(monitored).map(withProblems), ...witnessBoxes(cluster, fails)];
  return [
    { title: "Nodes", boxes: cluster.nodes.map((node) => current(withProblems(nodeBox(cluster, node, paths)))) },
    { title: "Networks", boxes: networks.map(current) },
    { title: "Storage and witness", boxes: storage.map(current) },
  ];
}

const networkOf = (cluster: Cluster, address: string) =>
  cluster.networks.find(({ subnet }) => inSubnet(address, subnet));

function nodeBox(cluster: Cluster, node: Schemas["NodeView"], paths: Box[]): Box {
  const down = node.links_down ?? [];
  const link = (to: string, isLost: boolean) => ({ to, tone: toneOf(isLost || node.state === "down" ? "down" : "up") });
  return {
    name: node.name,
    state: labelOf(node.state),
    tone: node.state === "up" && down.length ? "warning" : toneOf(node.state),
    notes: [
      cluster.leader === node.name && "Leader",
      some(node.roles.length, "role"),
      down.length > 0 && `link down: ${down.join(", ")}`,
    ],
    links: [
      ...cluster.networks
        .filter(({ subnet }) => node.addresses.some((address) => inSubnet(address, subnet)))
        .map(({ subnet, silent }) => link(subnet, silent.includes(node.name) || down.includes(subnet))),
      ...paths.map((path) => link(path.name, path.tone !== "ok")),
    ],
  };
}

const networkBox = ({ subnet, state, role, silent }: Network): Box => ({
  name: subnet,
  state: labelOf(state),
  tone: toneOf(state),
  notes: [labelOf(role), silent.length > 0 && `no heartbeat from ${silent.join(", ")}`],
});

/** A third-party SAN is named by its first portal, as in the health checks. */
function sanBoxes(cluster: Cluster, fails: Fails): Box[] {
  return grouped(cluster.disks, (disk) => disk.gateways?.join(", ") ?? disk.san ?? disk.portals?.[0] ?? disk.unit).map(
    ([name, disks]) => {
      const portals = [...new Set(disks.flatMap((disk) => disk.portals ?? []))];
      const isCutOff = disks.some((disk) => fails("storage-unreachable", disk.san ?? name));
      // A failed network has one health check, and its paths have none of their own.
      const lost = portals.filter(
        (portal) => isCutOff || fails("path-lost", portal) || networkOf(cluster, portal)?.silent.length,
      );
      return {
        name,
        state: isCutOff ? "Unreachable" : lost.length ? "Degraded" : "Reachable",
        tone: isCutOff ? "critical" : lost.length ? "warning" : "ok",
        notes: [
          some(disks.length, "cluster disk"),
          some(portals.length, "path"),
          lost.length > 0 && `${lost.length} failing`,
        ],
        links: portals.map((portal) => ({
          to: networkOf(cluster, portal)?.subnet ?? portal,
          tone: toneOf(lost.includes(portal) ? "down" : "up"),
        })),
      };
    },
  );
}

function witnessBoxes(cluster: Cluster, fails: Fails): Box[] {
  return cluster.voters
    .filter((voter) => voter.witness)
    .map(({ name, silent }) => {
      const state = silent || fails("witness-lost", name) ? "down" : "up";
      return {
        name: `Witness ${name}`,
        notes: ["Quorum vote; its network is not drawn"],
        state: labelOf(state),
        tone: toneOf(state),
      };
    });
}
