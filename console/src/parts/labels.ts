/** Display labels for the API's enum values and field names. */

/** Values whose standard label is not simply the value with a capital letter. */
const VALUES = new Map([
  ["active-non-optimized", "Active/non-optimized"],
  ["active-optimized", "Active/optimized"],
  ["at-once", "Immediate"],
  ["attached", "Sanctum initiator"],
  ["between", "Scheduled"],
  ["block", "Physical disk"],
  ["crash", "Crash-consistent"],
  ["e1000", "Intel e1000"],
  ["e1000e", "Intel e1000e"],
  ["failure", "Failed"],
  ["frozen", "File systems frozen"],
  ["image", "Image file"],
  ["iso", "Optical drive"],
  ["kernel-iscsi", "Kernel iSCSI"],
  ["loop", "Loop device"],
  ["note", "Info"],
  ["ok", "Passed"],
  ["optical", "CD-ROM"],
  ["partly", "Degraded"],
  ["preallocated", "Thick"],
  ["ram", "RAM disk"],
  ["rbd", "Ceph RBD"],
  ["read-only", "Read-only"],
  ["sata", "SATA"],
  ["ide", "IDE"],
  ["vmxnet3", "VMware vmxnet3"],
  ["stuck", "Stop failed"],
  ["virtio", "VirtIO"],
  ["wide", "Relaxed"],
  ["write-back", "Write-back"],
  ["write-through", "Write-through"],
]);

/** Fields whose label in a form differs from their name. */
const FIELDS = new Map([
  ["after", "Start after"],
  ["allow_multiple", "Allow multiple initiators"],
  ["apart", "Anti-affinity groups"],
  ["at-once", "Migrations per node"],
  ["back", "Failback"],
  ["delay", "Start delay"],
  ["differences", "XBZRLE"],
  ["explicit_alua", "Explicit ALUA"],
  ["in-all", "Migrations per cluster"],
  ["mutual", "Mutual CHAP account"],
  ["possible", "Possible owners"],
  ["preferred", "Preferred owners"],
  ["processors", "vCPUs"],
  ["rate", "Bandwidth limit"],
  ["reservations_by", "Reservation owner"],
  ["screen", "Graphical console"],
  ["sensitivity", "Heartbeat timeout"],
  ["slows-down", "Auto-converge"],
  ["spc3", "SPC-3 compatibility"],
  ["tagged", "File patterns"],
]);

/** Fields that hold an enum value. The others hold names, which are shown unchanged. */
const ENUMS = new Set(["back", "cache", "hashes", "mode", "priority", "reservations_by", "sensitivity"]);

const capitalized = (text: string) => text.charAt(0).toUpperCase() + text.slice(1).replace(/[-_]/g, " ");

/** "waiting-for-paths" → "Waiting for paths"; "preallocated" → "Thick". */
export const labelOf = (value: string) => VALUES.get(value) ?? capitalized(value);

export const yesNo = (value?: boolean | null) => (value ? "Yes" : "No");

function textOf(value: unknown): string {
  if (typeof value === "boolean") return yesNo(value);
  if (typeof value !== "object" || value === null) return String(value ?? "");
  return Object.values(value).map(textOf).join(", ");
}

/** The label and the text of each field of an object, nested objects included. */
export function fieldsOf(values: object): [string, string][] {
  return Object.entries(values).flatMap(([name, value]): [string, string][] => {
    if (typeof value === "object" && value !== null && !Array.isArray(value)) return fieldsOf(value);
    const text = ENUMS.has(name) ? labelOf(textOf(value)) : textOf(value);
    return [[FIELDS.get(name) ?? capitalized(name), text || "None"]];
  });
}
