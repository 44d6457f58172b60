/** The content of a topology diagram: three columns of boxes, with links between neighbouring columns. */

import type { Schemas } from "../../api/client";

export type Tone = Schemas["HealthStatus"] | "idle";

export interface Box {
  name: string;
  /** The state in words, so that colour is never the only signal. */
  state: string;
  tone: Tone;
  notes?: (string | false | null | undefined)[];
  /** Links to boxes in the middle column, by name. */
  links?: { to: string; tone: Tone }[];
}

export interface Column {
  title: string;
  boxes: Box[];
}

export type Graph = [Column, Column, Column];

export const unknown = ({ name, links }: Box): Box => ({
  name,
  state: "Unknown",
  tone: "idle",
  links: links?.map(({ to }) => ({ to, tone: "idle" })),
});

/** The most boxes in a column. */
const BOXES = 8;

const URGENCY: Tone[] = ["critical", "warning", "ok", "idle"];

/** Shortens a long column. Boxes with problems come first, and the last box stands for the rest. */
export function shortened(boxes: Box[]): Box[] {
  if (boxes.length <= BOXES) return boxes;
  const shown = [...boxes].sort((a, b) => URGENCY.indexOf(a.tone) - URGENCY.indexOf(b.tone));
  const rest = shown.splice(BOXES - 1);
  const state = [...new Set(rest.map((box) => box.state))].slice(0, 3).join(", ");
  return [...shown, { name: `${rest.length} more`, state, tone: rest[0]?.tone ?? "idle" }];
}

/** Items by a key, in the order of their first appearance. */
export function grouped<T>(items: T[], keyOf: (item: T) => string): [string, T[]][] {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const group = groups.get(keyOf(item)) ?? [];
    group.push(item);
    groups.set(keyOf(item), group);
  }
  return [...groups];
}

function bitsOf(address: string): string {
  if (!address.includes(":"))
    return address
      .split(".")
      .map((octet) => Number(octet).toString(2).padStart(8, "0"))
      .join("");
  const bits = (group: string) => Number.parseInt(group, 16).toString(2).padStart(16, "0");
  const [head = "", tail = ""] = address.split("::").map((half) => half.split(":").filter(Boolean).map(bits).join(""));
  return head.padEnd(128 - tail.length, "0") + tail;
}

/** Whether an address with its port, such as "10.0.0.5:3260" or "[fd00::5]:3260", is in a subnet. */
export function inSubnet(socket: string, subnet: string): boolean {
  const [network = "", prefix] = subnet.split("/");
  const [bits, wanted] = [bitsOf(socket.replace(/^\[|\]?:\d+$/g, "")), bitsOf(network)];
  return bits.length === wanted.length && bits.startsWith(wanted.slice(0, Number(prefix)));
}
