/** The diagrams that apply to this host. */

import { Skeleton } from "@patternfly/react-core";
import { api, type Schemas } from "../../api/client";
import { isMember } from "../../parts/member";
import { useCapacity } from "../../parts/space";
import { Answered, Trouble } from "../../parts/trouble";
import { clusterGraph } from "./cluster-graph";
import { Diagram } from "./diagram";
import { branchGraph, sanGraph } from "./host-graphs";

const REFRESH = { refetchInterval: 5000 };

interface Props {
  host: Schemas["HostView"];
  /** Absent while health is unknown. */
  checks?: Schemas["HealthCheck"][];
}

export function Topology({ status, ...props }: Props & { status: Schemas["Status"] }) {
  if (status.role === "branch") return <Branch {...props} />;
  const isSan = status.role === "san" || status.devices.total > 0;
  if (!isSan && !isMember(props.host)) return "This host has not joined a cluster and has no devices.";
  return (
    <>
      {isMember(props.host) && <Cluster {...props} />}
      {isSan && <San {...props} />}
    </>
  );
}

function Cluster({ host, checks }: Props) {
  // A SAN that only serves disks has no view of the cluster, so it is not polled for one.
  const cluster = api.useQuery(
    "get",
    "/api/v1/cluster",
    {},
    {
      refetchInterval: (query: { state: { data: unknown } }) => (host.cluster || query.state.data ? 3000 : false),
    },
  );
  if (!host.cluster && !cluster.data) return null;
  return (
    <Answered of={cluster}>
      {(view) => (
        <Diagram
          label={`Cluster ${view.name}`}
          graph={clusterGraph(view, checks ?? [])}
          stale={!checks || cluster.isError}
        />
      )}
    </Answered>
  );
}

function San({ host, checks }: Props) {
  const sessions = api.useQuery("get", "/api/v1/sessions", {}, REFRESH);
  const portals = api.useQuery("get", "/api/v1/portals", {}, REFRESH);
  const capacity = useCapacity();
  const error = sessions.error ?? portals.error ?? capacity.error;
  if (!sessions.data || !portals.data || !capacity.data)
    return error ? <Trouble error={error} /> : <Skeleton height="5rem" screenreaderText="Loading" />;
  const graph = sanGraph({
    host: host.name,
    sessions: sessions.data,
    portals: portals.data,
    capacity: capacity.data,
    checks: checks?.filter((check) => check.scope === "host") ?? [],
  });
  return <Diagram label="iSCSI SAN" graph={graph} stale={!checks || Boolean(error)} />;
}

function Branch({ host, checks }: Props) {
  const branch = api.useQuery("get", "/api/v1/branch", {}, REFRESH);
  return (
    <Answered of={branch}>
      {(status) => (
        <Diagram label="Branch cache" graph={branchGraph(host.name, status)} stale={!checks || branch.isError} />
      )}
    </Answered>
  );
}
