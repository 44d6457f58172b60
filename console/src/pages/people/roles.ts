import type { Role } from "../../api/client";

/** The choices of a role field. */
export const ROLES: [Role, string, string][] = [
  ["viewer", "Viewer", "Read-only access."],
  ["operator", "Operator", "Can also manage targets, devices and attachments, and start, stop and move cluster roles."],
  ["administrator", "Administrator", "Full access."],
];
