/** A warning before LUNs are removed that a failover cluster uses. */

import { Alert } from "@patternfly/react-core";
import { api } from "../../api/client";

export function ClusterUse({ devices }: { devices: string[] }) {
  const all = api.useQuery("get", "/api/v1/devices").data ?? [];
  const used = all.filter(({ name, live }) => live?.cluster && devices.includes(name)).map(({ name }) => name);
  if (used.length === 0) return null;
  return <Alert variant="danger" isInline title={`A failover cluster uses ${used.join(", ")}. Its roles will fail.`} />;
}
