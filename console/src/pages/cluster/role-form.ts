/** Checks the values of the role form and converts them into resources. */

import type { Schemas } from "../../api/client";
import { isListen, listOf, portalOf, withPrefix } from "../../parts/words";

const DNS_PORT = 53;

export const EMPTY_ROLE = {
  type: "none" as "none" | "unit" | "agent" | "program" | "share" | "machine",
  name: "",
  address: "",
  dns: { name: "", server: "", key: "" },
  disk: "",
  mount: "",
  unit: "",
  agent: "",
  parameters: [] as { name: string; value: string }[],
  program: "",
  arguments: [] as { value: string }[],
  share: "",
  users: "",
};

export type RoleForm = typeof EMPTY_ROLE;
export type DnsForm = RoleForm["dns"];
type Resources = NonNullable<Schemas["RoleTextSent"]["resources"]>;

/** The registration, or undefined without a name. */
export const dnsOf = ({ name, server, key }: DnsForm) =>
  name.trim() ? { name: name.trim(), server: portalOf(server, DNS_PORT), ...(key && { key }) } : undefined;

export function wrongDns(values: DnsForm) {
  const dns = dnsOf(values);
  return {
    name: dns && !/^[\w-]+(\.[\w-]+)+\.?$/.test(dns.name) && "Enter a fully qualified name, such as files.example.com.",
    server: dns && !isListen(dns.server) && "Enter an IP address, with an optional port.",
  };
}

/** Accepts "heartbeat:nginx", and "ocf:heartbeat:nginx" as Pacemaker writes it. */
function agentOf(text: string) {
  const [, provider, agent] = /^(?:ocf::?)?([\w.-]+):([\w.-]+)$/.exec(text.trim()) ?? [];
  return provider && agent ? { provider, agent } : undefined;
}

export function wrongParameter({ parameters }: RoleForm, name: string) {
  if (!/^\w+$/.test(name.trim())) return "Use letters, digits and underscores.";
  return (
    parameters.filter((other) => other.name.trim() === name.trim()).length > 1 && "This parameter is listed twice."
  );
}

/** The error of each field that applies to the chosen type. */
export function wrongRole(values: RoleForm) {
  const { type, address, disk, mount } = values;
  const isShare = type === "share";
  const isPath = (text: string) => text.trim().startsWith("/");
  return {
    name: !values.name.trim() && "Enter a name.",
    address: (isShare || address !== "") && !withPrefix(address) && "Include the prefix length, such as 10.0.0.50/24.",
    disk: isShare && !disk && "Select a disk.",
    mount: disk !== "" && (isShare || mount !== "") && !isPath(mount) && "Enter an absolute path, such as /srv/data.",
    unit: type === "unit" && !values.unit.trim() && "Enter a unit name.",
    agent: type === "agent" && !agentOf(values.agent) && "Enter PROVIDER:NAME, such as heartbeat:nginx.",
    program: type === "program" && !isPath(values.program) && "Enter an absolute path, such as /usr/local/bin/app.",
    share: isShare && !values.share.trim() && "Enter a share name.",
  };
}

export const isComplete = (values: RoleForm) =>
  ![
    ...Object.values(wrongRole(values)),
    ...(values.address ? Object.values(wrongDns(values.dns)) : []),
    ...(values.type === "agent" ? values.parameters.map(({ name }) => wrongParameter(values, name)) : []),
  ].some(Boolean) && Object.keys(resourcesOf(values)).length > 0;

function serviceOf(values: RoleForm): Resources[string]["kind"] | undefined {
  const { type } = values;
  switch (type) {
    case "unit":
      return { type, unit: values.unit.trim() };
    case "agent": {
      const agent = agentOf(values.agent);
      const parameters = Object.fromEntries(values.parameters.map(({ name, value }) => [name.trim(), value]));
      return agent && { type, ...agent, parameters };
    }
    case "program":
      return { type, program: values.program.trim(), arguments: values.arguments.map(({ value }) => value) };
    case "share":
      return { type, name: values.share.trim(), path: values.mount.trim(), users: listOf(values.users) };
    default:
      return undefined;
  }
}

/** The service depends on the address and the storage, but not on the DNS name. */
export function resourcesOf(values: RoleForm): Resources {
  const resources: Resources = {};
  const [address, dns, mount] = [withPrefix(values.address), dnsOf(values.dns), values.mount.trim()];
  if (address) resources.address = { kind: { type: "address", ...address } };
  if (address && dns) resources["dns-name"] = { kind: { type: "name", on: "address", ...dns } };
  if (values.disk) resources.disk = { kind: { type: "disk", disk: values.disk } };
  if (values.disk && mount) resources.files = { kind: { type: "file-system", on: "disk", mount } };
  const kind = serviceOf(values);
  const needs = ["address", mount ? "files" : "disk"].filter((name) => name in resources).map((name) => [name]);
  if (kind) resources.service = { kind, needs };
  return resources;
}
