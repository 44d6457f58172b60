/** What the web console offers in place of each command that a health check names. */

import { client } from "../../api/client";
import type { Asked } from "../../parts/act";

export interface Remedy {
  title: string;
  /** A request that destroys nothing. `via` sends it to the check's service. */
  send?: (via: { Request: typeof Request }) => Asked<unknown>;
  /** The page that has the action, for anything that needs a choice or a confirmation. */
  page?: string;
}

const page = (title: string, page: string): Remedy => ({ title, page });

/** By the command after `sanctum`. The first match counts. */
const REMEDIES: [RegExp, (name: string) => Remedy][] = [
  [
    /^schedule run (\S+)$/,
    (schedule) => ({
      title: `Run schedule ${schedule}`,
      send: (via) => client.POST("/api/v1/schedules/{schedule}/run", { ...via, params: { path: { schedule } } }),
    }),
  ],
  [
    /^vm schedule run (\S+)$/,
    (schedule) => ({
      title: `Run schedule ${schedule}`,
      send: (via) =>
        client.POST("/api/v1/cluster/vm-schedules/{schedule}/run", { ...via, params: { path: { schedule } } }),
    }),
  ],
  [
    /^device load (\S+)$/,
    (device) => ({
      title: `Load device ${device}`,
      send: (via) => client.POST("/api/v1/devices/{device}/load", { ...via, params: { path: { device } } }),
    }),
  ],
  [
    /^gateway resume (\S+)$/,
    (gateway) => ({
      title: `Resume gateway ${gateway}`,
      send: (via) => client.POST("/api/v1/gateways/{gateway}/resume", { ...via, params: { path: { gateway } } }),
    }),
  ],
  [
    /^cluster role start (\S+)$/,
    (role) => ({
      title: `Start role ${role}`,
      send: (via) => client.POST("/api/v1/cluster/roles/{role}/start", { ...via, params: { path: { role } } }),
    }),
  ],
  [
    /^cluster maintenance off$/,
    () => ({
      title: "Exit maintenance mode",
      send: (via) => client.PUT("/api/v1/cluster/maintenance", { ...via, body: { enabled: false } }),
    }),
  ],
  [/^cluster start$/, () => ({ title: "Start cluster", send: (via) => client.POST("/api/v1/cluster/start", via) })],
  [
    /^site backup run$/,
    () => ({ title: "Back up the configuration", send: () => client.POST("/api/v1/site/backup/run") }),
  ],
  [/^user acknowledge$/, () => ({ title: "Clear this warning", send: () => client.DELETE("/api/v1/account-clashes") })],
  [
    /^cluster (?:role show|resource start|maintenance off --role) (\S+)/,
    (role) => page(`Open role ${role}`, `/cluster/role/${role}`),
  ],
  [/^cluster node resume (\S+)/, (node) => page(`Open node ${node}`, `/cluster/node/${node}`)],
  [/^cluster validate/, () => page("Open Validation", "/validation")],
  [/^cluster (?:pool|disk snapshot)/, () => page("Open Cluster storage", "/storage")],
  [/^(?:doctor|host set|cluster log)/, () => page("Open Maintenance", "/maintenance")],
  [/^cluster (?:status|force-quorum|upgrade|witness|maintenance|set)/, () => page("Open Cluster", "/cluster")],
  [/^vm (?:rollback|disk)/, () => page("Open Virtual machines", "/machines")],
  [/^backup (\w+)/, (verb) => page(`Open Backups to ${verb === "repository" ? "connect" : verb}`, "/backups")],
  [/^(?:snapshot|schedule)/, () => page("Open Snapshots", "/snapshots")],
  [/^pool/, () => page("Open Storage pools", "/pools")],
  [/^device/, () => page("Open Devices", "/devices")],
  [/^gateway/, () => page("Open Ceph gateways", "/gateways")],
  [/^event/, () => page("Open Events", "/events")],
  [/^alert/, () => page("Open Alerts", "/alerts")],
  [/^site add/, () => page("Open Site", "/site")],
  [/^(?:user|directory)/, () => page("Open Users and tokens", "/people")],
  [/^(?:initiator|disk)/, () => page("Open Initiator and disks", "/disks")],
  [/^branch certificate/, () => page("Open Hosted cache", "/hosted")],
  [/^branch/, () => page("Open Branch cache", "/branch")],
];

/** The remedies for the commands in a text, without repetitions. */
export function remediesOf(text: string): Remedy[] {
  const found = [...text.matchAll(/`sanctum ([^`]+)`/g)].flatMap(([, command = ""]) => {
    const [pattern, make] = REMEDIES.find(([pattern]) => pattern.test(command)) ?? [];
    return pattern && make ? make(pattern.exec(command)?.[1] ?? "") : [];
  });
  return found.filter(({ title }, place) => found.findIndex((other) => other.title === title) === place);
}
