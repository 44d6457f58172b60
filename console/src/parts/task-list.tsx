/** The tasks of all nodes: a button in the masthead, and the list that it opens. */

import { Alert, Button, Label, Modal, ModalBody, ModalHeader } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../api/client";
import { useSettled } from "../api/live";
import { answerOf, useAct } from "./act";
import { Details } from "./details";
import { type Column, Listing } from "./listing";
import { useMay } from "./session";
import type { Task } from "./task";
import { Answered } from "./trouble";
import { moment } from "./words";

type Row = Task & { host: string };

const STATES = {
  running: ["Running", "blue"],
  done: ["Completed", "green"],
  failed: ["Failed", "red"],
  cancelled: ["Canceled", "grey"],
} as const;

function outcome({ state, step, result, warnings = [], problem }: Task) {
  const lines = problem ? [problem.what, ...(problem.details ?? []), problem.next_step] : [result, ...warnings];
  return (state === "running" ? [step] : lines).filter((line): line is string => Boolean(line));
}

const COLUMNS: Column<Row>[] = [
  { title: "Started", by: (task) => task.started ?? "", cell: (task) => task.started && moment(task.started) },
  { title: "Host", by: (task) => task.host, cell: (task) => task.host },
  { title: "User", by: (task) => task.user ?? "", cell: (task) => task.user },
  { title: "Task", cell: (task) => task.what },
  {
    title: "State",
    by: (task) => task.state,
    cell: (task) => (
      <>
        <Label color={STATES[task.state][1]}>
          {STATES[task.state][0]}
          {task.state === "running" && task.total > 0 && ` ${Math.floor((100 * task.done) / task.total)}%`}
        </Label>
        {outcome(task).length > 0 && <Details lines={outcome(task)} />}
      </>
    ),
  },
];

/** Running tasks first, then the newest. */
const rowsOf = (hosts: Schemas["HostTasks"][]) =>
  hosts
    .flatMap(({ host, tasks }) => tasks.map((task) => ({ ...task, host })))
    .sort(
      (a, b) =>
        Number(b.state === "running") - Number(a.state === "running") ||
        Date.parse(b.started ?? "") - Date.parse(a.started ?? ""),
    );

export function TaskList() {
  const [isOpen, setOpen] = useState(false);
  const enabled = useSettled() || isOpen;
  const hosts = api.useQuery("get", "/api/v1/hosts/tasks", {}, { enabled, refetchInterval: isOpen ? 1000 : 10_000 });
  const operator = useMay("operator");
  const act = useAct();
  const running = rowsOf(hosts.data ?? []).filter(({ state }) => state === "running").length;
  const actions = ({ host, id, state }: Row) => {
    const cancel = () => answerOf(client.DELETE("/api/v1/hosts/{host}/tasks/{id}", { params: { path: { host, id } } }));
    return state === "running"
      ? [{ title: "Cancel task", onClick: () => void act("Cancellation requested", cancel) }]
      : [];
  };
  return (
    <>
      <Button variant="plain" onClick={() => setOpen(true)}>
        Tasks{running > 0 && ` (${running})`}
      </Button>
      <Modal isOpen={isOpen} onClose={() => setOpen(false)} variant="large" aria-label="Tasks">
        <ModalHeader title="Tasks" />
        <ModalBody>
          <Answered of={hosts}>
            {(hosts) => (
              <>
                {hosts.map(({ host, error }) => error && <Alert key={host} isInline variant="warning" title={error} />)}
                <Listing
                  label="tasks"
                  rows={rowsOf(hosts)}
                  keyOf={({ host, id }) => `${host}:${id}`}
                  columns={COLUMNS}
                  actions={operator ? actions : undefined}
                  empty="Long-running operations appear here."
                />
              </>
            )}
          </Answered>
        </ModalBody>
      </Modal>
    </>
  );
}
