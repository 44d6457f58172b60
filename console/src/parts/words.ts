/** Numbers and times as people read them, and back. */

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"] as const;

/** The largest block of a device. */
const BLOCK = 4096;

/** 1610612736 → "1.5 GiB". */
export function bytes(count: number): string {
  let unit = 0;
  let value = count;
  while (value >= 1024 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  const digits = value >= 100 || Number.isInteger(value) ? 0 : value >= 10 ? 1 : 2;
  return `${value.toFixed(digits)} ${UNITS[unit]}`;
}

/** "1.5 GiB", "20G" or "512" → bytes; undefined where it is no size. */
export function sizeOf(text: string): number | undefined {
  const parts = /^\s*(\d+\.?\d*|\.\d+)\s*(?:([kmgtp])i?)?b?\s*$/i.exec(text);
  if (!parts) return undefined;
  const power = ["", "k", "m", "g", "t", "p"].indexOf((parts[2] ?? "").toLowerCase());
  const exact = Number(parts[1]) * 1024 ** power;
  // 1.2 TiB are no whole bytes: blocks are.
  const size = power > 0 && !Number.isInteger(exact) ? Math.ceil(exact / BLOCK) * BLOCK : exact;
  return Number.isSafeInteger(size) && size > 0 ? size : undefined;
}

/** (97, 3) → "97%"; nothing where there was neither. */
export function hitsOf(hits: number, misses: number): string {
  const all = hits + misses;
  return all > 0 ? `${Math.floor((100 * hits) / all)}%` : "";
}

/** 3661 → "1 h 1 min". */
export function duration(seconds: number): string {
  if (seconds < 60) return `${Math.round(seconds)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 86400) return `${Math.floor(seconds / 3600)} h ${Math.floor((seconds % 3600) / 60)} min`;
  return `${Math.floor(seconds / 86400)} d ${Math.floor((seconds % 86400) / 3600)} h`;
}

/** A time of the service in the reader's own words. */
export function moment(time: string | number): string {
  return new Date(time).toLocaleString();
}

/** "1 LUN", "2 LUNs". */
export function some(count: number, one: string, many = `${one}s`): string {
  return `${count} ${count === 1 ? one : many}`;
}

/** Whether a text is an address with its prefix length or netmask. The service checks the values. */
export const isNetwork = (text: string) => withPrefix(text) !== undefined;

/** Splits "10.0.0.5/24" or "10.0.0.5 255.255.255.0" into address and prefix length; undefined if it is neither. */
export function withPrefix(text: string): { address: string; prefix: number } | undefined {
  const [, address, length] = /^\[?([0-9a-f:.]+)\]?\s*[/\s]\s*([\d.]+)$/i.exec(text.trim()) ?? [];
  if (!address || !length) return undefined;
  if (!length.includes(".")) return { address, prefix: Number(length) };
  const bits = length.split(".").map((octet) => Number(octet).toString(2).padStart(8, "0"));
  const ones = /^(?=.{32}$)(1*)0*$/.exec(bits.join(""))?.[1];
  return ones === undefined ? undefined : { address, prefix: ones.length };
}

/** Whether a text is a network or one address. */
export const isNetworkOrHost = (text: string) =>
  isNetwork(text) || /^(\d+(\.\d+){3}|\[?[0-9a-f]*:[0-9a-f:.]+\]?)$/i.test(text.trim());

/** An address, with or without its port, as the service wants it: with one, and IPv6 in brackets. */
export function portalOf(text: string, port = 3260): string {
  const plain = text.trim();
  const parts = /^\[([^\]]+)\](?::(\d+))?$/.exec(plain) ?? /^([^:]+):(\d+)$/.exec(plain);
  const address = parts?.[1] ?? plain;
  return `${address.includes(":") ? `[${address}]` : address}:${parts?.[2] ?? port}`;
}

/** What is typed into one field with commas or spaces between. */
export const listOf = (text: string) => text.split(/[\s,]+/).filter(Boolean);

/** Whether a text is an address to listen at, with its port. */
export function isListen(text: string): boolean {
  const parts = /^(\[[0-9a-f:.]+\]|(?:\d{1,3}\.){3}\d{1,3}):(\d{1,5})$/i.exec(text);
  const port = Number(parts?.[2]);
  const octets = parts?.[1]?.startsWith("[") ? [] : (parts?.[1]?.split(".") ?? []);
  return port >= 1 && port <= 65535 && octets.every((octet) => Number(octet) <= 255);
}

/** Addresses to listen at, as the service wants them; a port alone is that of all addresses. */
export const listensOf = (text: string, port: number) =>
  listOf(text).map((each) => (/^\d+$/.test(each) ? `0.0.0.0:${each}` : portalOf(each, port)));

/** The text of a file in UTF-8, or in UTF-16 as PowerShell writes it. */
export async function textOf(file: Blob): Promise<string> {
  const bytes = new Uint8Array(await file.arrayBuffer());
  return new TextDecoder(bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8").decode(bytes);
}
