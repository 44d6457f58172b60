import type { Schemas } from "../api/client";

const TABLES: Record<string, string> = { gpt: "GPT", dos: "MBR" };

/** What is on a disk, in a few words; nothing where it is blank. */
export function contentsOf(disk: Schemas["Disk"]): string | undefined {
  const { holds, table, signatures } = disk.contents;
  const parts = disk.partitions.map((part) => part.name).join(", ");
  const first = signatures?.[0];
  if (disk.unread) return "Unreadable";
  if (holds) return holds;
  if (table) return `${TABLES[table] ?? table} partition table${parts && `: ${parts}`}`;
  return first && `${first.kind} signature`;
}
