/** Maintenance mode, and stopping and starting the whole cluster. */

import { Alert } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { client } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { some } from "../../parts/words";
import { type Asked, type Cluster, CORE, useMayAct } from "./acts";

/** The menu entry that switches maintenance mode for a role, or without a role for the cluster. */
export function useMaintenanceAction(ask: Asked) {
  const act = useAct();
  return (isOn: boolean | undefined, role?: string): IAction => {
    const body = { enabled: !isOn };
    const work = () =>
      answerOf(
        role === undefined
          ? client.PUT("/api/v1/cluster/maintenance", { body })
          : client.PUT("/api/v1/cluster/roles/{role}/maintenance", { params: { path: { role } }, body }),
      );
    const subject = role ?? "the cluster";
    if (isOn)
      return {
        title: "Exit maintenance mode",
        onClick: () => void act(`Maintenance mode is off for ${subject}`, work),
      };
    const question = {
      title: `Put ${subject} in maintenance mode?`,
      lost: "Resources keep running, but are not monitored, restarted or moved, even if their node fails.",
      act: "Enter maintenance mode",
      done: `Maintenance mode is on for ${subject}`,
      work,
    };
    return { title: question.act, onClick: () => ask(question) };
  };
}

export function useClusterActions(cluster: Cluster, ask: Asked): IAction[] {
  const operator = useMayAct("operator");
  const maintenance = useMaintenanceAction(ask);
  const act = useAct();
  if (!operator) return [];
  const start = () => void act("Starting the cluster", () => answerOf(client.POST("/api/v1/cluster/start")));
  const stop = {
    title: `Stop cluster ${cluster.name}?`,
    lost: "All roles and VMs stop in dependency order. They stay stopped, also after a reboot, until you start the cluster.",
    act: "Stop cluster",
    done: "Stopping the cluster",
    type: cluster.name,
    work: () => answerOf(client.POST("/api/v1/cluster/stop")),
  };
  return [
    maintenance(cluster.maintenance),
    cluster.stopped
      ? { title: "Start cluster", onClick: start }
      : { title: stop.act, isDanger: true, onClick: () => ask(stop) },
  ];
}

/** Warnings about cluster-wide states that are easy to forget. */
export function MaintenanceNotices({ cluster }: { cluster: Cluster }) {
  const running = cluster.roles.filter((role) => role.node && role.name !== CORE).length;
  return (
    <>
      {cluster.stopped && (
        <Alert isInline variant="warning" title={running ? "The cluster is stopping" : "The cluster is stopped"}>
          {running
            ? `Waiting for ${some(running, "role")}. Do not power off yet.`
            : "To start its roles, choose Actions, Start cluster on the Cluster page."}
        </Alert>
      )}
      {cluster.maintenance && (
        <Alert isInline variant="warning" title="The cluster is in maintenance mode">
          Roles are not monitored, restarted or moved.
        </Alert>
      )}
    </>
  );
}
