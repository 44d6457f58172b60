import { createContext, useContext } from "react";
import type { Role, Schemas } from "../../api/client";
import type { Question } from "../../parts/dialog";
import { useMay } from "../../parts/session";

export type Cluster = Schemas["ClusterView"];
export type Asked = (question: Question) => void;

/** The role that holds the cluster's own addresses and DNS name. */
export const CORE = "cluster";

export function machineOf(role?: Schemas["RoleText"]): Schemas["VirtualMachine"] | undefined {
  for (const { kind } of Object.values(role?.resources ?? {})) if (kind.type === "machine") return kind.machine;
  return undefined;
}

export const isMachine = ({ role }: Schemas["RoleView"]) => machineOf(role) !== undefined;

/** Whether this host is a node, by which things are done; a witness only looks. */
export const Acts = createContext(true);

export function useMayAct(least: Role): boolean {
  const may = useMay(least);
  return useContext(Acts) && may;
}
