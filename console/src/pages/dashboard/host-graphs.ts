/** The topologies of a SAN and of a branch cache. */

import type { Schemas } from "../../api/client";
import { labelOf } from "../../parts/labels";
import { overcommitment } from "../../parts/space";
import { bytes, portalOf, some } from "../../parts/words";
import { type Box, type Graph, grouped } from "./graph";

interface San {
  host: string;
  sessions: Schemas["SessionInfo"][];
  portals: Schemas["PortalView"][];
  capacity: Schemas["StorageCapacity"];
  /** The failing checks of this host. */
  checks: Schemas["HealthCheck"][];
}

type State = Pick<Box, "state" | "tone">;

const linksTo = (boxes: Box[]) => boxes.map(({ name, tone }) => ({ to: name, tone }));

export function sanGraph(san: San): Graph {
  const initiators = grouped(san.sessions, (session) => session.initiator).map(
    ([name, sessions]): Box => ({
      name,
      state: some(sessions.length, "session"),
      tone: "ok",
      links: sessions.map((session) => ({ to: session.portal, tone: "ok" })),
    }),
  );
  const portals = san.portals.map((portal) => ({
    name: portal.name,
    ...portalState(portal),
    notes: [portalOf(portal.address, portal.port), some(portal.connections, "connection")],
  }));
  const storage = grouped(san.capacity.devices, (device) => device.mount_point ?? "Other devices").map(
    ([name, devices]) => ({
      name,
      ...storageState(san, name, new Set(devices.map((device) => device.name))),
      notes: [some(devices.length, "device"), bytes(devices.reduce((sum, device) => sum + device.provisioned, 0))],
      links: linksTo(portals),
    }),
  );
  return [
    { title: "Connected initiators", boxes: initiators },
    { title: "Portals", boxes: portals },
    { title: "Storage", boxes: storage },
  ];
}

function portalState({ enabled, drain, listening }: Schemas["PortalView"]): State {
  if (!enabled) return { state: "Disabled", tone: "idle" };
  if (!listening) return { state: "Not listening", tone: "critical" };
  return drain ? { state: "Draining", tone: "warning" } : { state: "Listening", tone: "ok" };
}

function storageState({ host, capacity, checks }: San, mountPoint: string, devices: Set<string>): State {
  const space = capacity.file_systems.find((space) => space.host === host && space.mount_point === mountPoint);
  const failed = checks.filter(
    (check) => ["device-failed", "lun-unavailable"].includes(check.name) && devices.has(check.subject),
  );
  if (checks.some((check) => check.name === "file-system-hung" && check.subject === mountPoint))
    return { state: "Not responding", tone: "critical" };
  if (!space && checks.some((check) => check.name === "ceph-unreachable"))
    return { state: "Ceph unreachable", tone: "critical" };
  if (space?.status === "critical") return { state: "Full", tone: "critical" };
  if (failed[0]) return { state: `${failed.length} failed`, tone: failed[0].severity };
  if (space?.status === "warning") return { state: "Low on space", tone: "warning" };
  if (space && overcommitment(space) > 0) return { state: "Overcommitted", tone: "warning" };
  return { state: "Ready", tone: "ok" };
}

export function branchGraph(host: string, branch: Schemas["BranchStatus"]): Graph {
  const { mode, problems, peers } = branch;
  const self: Box = {
    name: host,
    state: problems.length ? some(problems.length, "problem") : "Running",
    tone: problems.length ? "warning" : "ok",
    notes: [`Client mode: ${labelOf(mode)}`],
  };
  const others = branch.hosted_caches.map(
    ({ address, in_use, trouble }): Box => ({
      name: address,
      state: trouble ? "Unavailable" : in_use ? "In use" : "Standby",
      tone: trouble ? "warning" : in_use ? "ok" : "idle",
      notes: ["Hosted cache"],
    }),
  );
  if (mode === "distributed") others.push({ name: "Peers", state: `${peers} known`, tone: peers ? "ok" : "idle" });
  const caches = Object.entries({ "Data cache": branch.cache, "Hash cache": branch.hashes }).map(
    ([name, cache]): Box => ({
      name,
      state: cache.entries ? "In use" : "Empty",
      tone: cache.entries ? "ok" : "idle",
      notes: [`${bytes(cache.bytes)} of ${bytes(cache.bytes_max)}`],
    }),
  );
  const linked = (box: Box) => ({ ...box, links: [{ to: host, tone: box.tone }] });
  return [
    { title: "Branch network", boxes: others.map(linked) },
    { title: "Host", boxes: [self] },
    { title: "Storage", boxes: caches.map(linked) },
  ];
}
