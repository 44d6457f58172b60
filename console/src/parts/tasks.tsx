/** Background tasks on a page: progress and Cancel while a task runs, and then its result. */

import { Alert, AlertActionCloseButton, Button, Split, SplitItem } from "@patternfly/react-core";
import { useQueryClient } from "@tanstack/react-query";
import { useEffect, useReducer } from "react";
import { api, client } from "../api/client";
import { answerOf, useAct } from "./act";
import { withCode } from "./code";
import { reveal } from "./dialog";
import { useMay } from "./session";
import { type Task, TaskProgress } from "./task";
import { ProblemText } from "./trouble";

/** The tasks whose result is still to be shown. The set outlives a page, so a user can leave and return. */
const watched = new Set<string>();
const keyOf = (task: Task) => task.uuid ?? "";

/** Has `Tasks` show the result of a task, even if the task ends before the next poll. */
export function watch(task: Task) {
  watched.add(keyOf(task));
}

/** The tasks that a dialog or wizard shows itself. */
const shownElsewhere = new Set<string>();

export function setHidden(task: Task, hidden: boolean) {
  watch(task);
  if (hidden) shownElsewhere.add(keyOf(task));
  else shownElsewhere.delete(keyOf(task));
}

/** Shows the tasks that `filter` selects, including those of other users. A failure stays until it is dismissed. */
export function Tasks({ filter }: { filter: (task: Task) => boolean }) {
  const all = api.useQuery("get", "/api/v1/tasks", {}, { refetchInterval: 1000 }).data ?? [];
  const queries = useQueryClient();
  const [, render] = useReducer((count: number) => count + 1, 0);
  const tasks = all.filter((task) => filter(task) && !shownElsewhere.has(keyOf(task))).sort((a, b) => a.id - b.id);
  const running = tasks.filter((task) => task.state === "running");
  const ended = tasks.filter((task) => task.state !== "running" && watched.has(keyOf(task)));
  const endedIds = ended.map((task) => task.id).join();
  useEffect(() => running.forEach(watch));
  useEffect(() => {
    if (endedIds) void queries.invalidateQueries();
  }, [endedIds, queries]);
  const dismiss = (task: Task) => {
    const hidden = ended.filter((other) => other.state !== "failed" && other !== ended.at(-1));
    for (const each of [task, ...hidden]) watched.delete(keyOf(each));
    render();
  };
  return (
    <>
      {ended
        .filter((task) => task.state === "failed" || task === ended.at(-1))
        .map((task) => (
          <Result key={task.id} task={task} onClose={() => dismiss(task)} />
        ))}
      {running.map((task) => (
        <Running key={task.id} task={task} />
      ))}
    </>
  );
}

export function Running({ task }: { task: Task }) {
  const operator = useMay("operator");
  const act = useAct();
  const cancel = () => answerOf(client.DELETE("/api/v1/tasks/{id}", { params: { path: { id: task.id } } }));
  return (
    <Split hasGutter>
      <SplitItem isFilled>
        <TaskProgress task={{ ...task, step: `Running: ${task.what}${task.step ? ` (${task.step})` : ""}` }} />
      </SplitItem>
      {operator && (
        <SplitItem>
          <Button variant="secondary" onClick={() => void act("Cancellation requested", cancel)}>
            Cancel task
          </Button>
        </SplitItem>
      )}
    </Split>
  );
}

function Result({ task, onClose }: { task: Task; onClose: () => void }) {
  const common = { isInline: true, isLiveRegion: true, actionClose: <AlertActionCloseButton onClose={onClose} /> };
  if (task.state === "done")
    return (
      <Alert {...common} variant="success" title={`Completed: ${task.what}`}>
        {[...(task.report?.summary ?? []), ...(task.warnings ?? [])].map((line) => (
          <p key={line}>{withCode(line)}</p>
        ))}
      </Alert>
    );
  if (task.state !== "failed") return <Alert {...common} variant="info" title={`Canceled: ${task.what}`} />;
  return (
    <Alert {...common} variant="danger" title={`Failed: ${task.what}`}>
      <p ref={reveal}>{withCode(task.problem?.what)}</p>
      {task.problem && <ProblemText problem={task.problem} />}
    </Alert>
  );
}
