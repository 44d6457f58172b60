/** Work that takes long, and how far it is. */

import { Progress } from "@patternfly/react-core";
import { client, type Schemas } from "../api/client";
import { answerOf } from "./act";

export type Task = Schemas["Task"];

/** Follows a task to its end, and throws its problem. `via` reaches a task of another service. */
export async function followed(
  task: Task,
  tell: (task?: Task) => void,
  via?: { Request: typeof Request },
): Promise<Task> {
  let now = task;
  while (now.state === "running") {
    tell(now);
    const { id, version } = now;
    now = await answerOf(
      client.GET("/api/v1/tasks/{id}", { ...via, params: { path: { id }, query: { after: version } } }),
    );
  }
  if (now.state !== "done") {
    tell(undefined);
    throw now.problem ?? { code: "refused", what: `Canceled: ${now.what}` };
  }
  tell(now);
  return now;
}

export function TaskProgress({ task }: { task: Task }) {
  const share = task.total > 0 ? Math.floor((100 * task.done) / task.total) : undefined;
  return (
    <Progress
      title={task.step ?? task.what}
      value={share ?? 0}
      measureLocation={share === undefined ? "none" : "top"}
    />
  );
}

/** Whether a task works on an object of one of these types. */
export const isAbout = (task: Task, ...types: Schemas["ObjectType"][]) =>
  task.objects?.some(({ type }) => types.includes(type)) ?? false;
