/** Queries and fields for the cluster's pools and its ISO library. */

import { useContext } from "react";
import { api } from "../../api/client";
import { SelectField, TextField } from "../../parts/fields";
import { isAbout } from "../../parts/task";
import { Tasks } from "../../parts/tasks";
import { bytes, sizeOf } from "../../parts/words";
import { Acts, type Cluster } from "../cluster/acts";

/** Only a node can answer these queries; a witness cannot. */
export const usePolling = () => ({ refetchInterval: 5000, enabled: useContext(Acts) });
export const usePools = () => api.useQuery("get", "/api/v1/cluster/pools", {}, usePolling());
export const useIsos = () => api.useQuery("get", "/api/v1/cluster/isos", {}, usePolling());

/** The cluster disks that no role uses, without the ISO library. */
export const freeDisks = ({ disks }: Cluster) => disks.filter(({ role, iso }) => !role && !iso).map(({ name }) => name);

/** The pool that has a VM's disks. */
export const poolOf = ({ disks }: Cluster, vm: string) =>
  disks.find(({ role, pool, iso }) => role === vm && pool && !iso)?.pool ?? "";

export const VmTasks = () => (
  <Tasks
    filter={(task) => isAbout(task, "vm", "vm-schedule", "cluster-disk", "pool", "backup") && !isAbout(task, "cluster")}
  />
);

interface FieldProps {
  value: string;
  onChange: (value: string) => void;
}

export function PoolField({ except, ...field }: FieldProps & { except?: string }) {
  const options = (usePools().data ?? [])
    .filter(({ name }) => name !== except)
    .map(({ name, quota, provisioned, free }) => {
      const left = Math.min(free ?? Infinity, (quota ?? Infinity) - (provisioned ?? 0));
      return [name, Number.isFinite(left) ? `${name} (${bytes(Math.max(left, 0))} available)` : name] as const;
    });
  return <SelectField label="Pool" {...field} options={options} />;
}

/** The pool that a `PoolField` shows: the chosen one, or else the first. */
export function usePool(chosen: string, except?: string) {
  const first = usePools().data?.find(({ name }) => name !== except);
  return chosen || first?.name;
}

/** Bytes, or 0 for invalid text. The unit is required, because "40" never means 40 bytes. */
export const diskSize = (text: string) => (/[kmgtp]/i.test(text) && sizeOf(text)) || 0;

export const SIZE_HINT = "Enter a size with a unit, such as 40 GiB.";

export const SizeField = (field: FieldProps) => (
  <TextField label="Size" {...field} wrong={field.value !== "" && !diskSize(field.value) && SIZE_HINT} required />
);

export const optionalBytes = (count?: number | null, otherwise = "Unknown") =>
  typeof count === "number" ? bytes(count) : otherwise;
