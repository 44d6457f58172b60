/** Tasks that a dialog or wizard waits for, so that a failure keeps the user's input. */

import { type ComponentProps, type ReactNode, useEffect, useRef, useState } from "react";
import { type Asked, answerOf, useAct } from "./act";
import { Ask, FormDialog, type Question } from "./dialog";
import { followed, type Task } from "./task";
import { Running, setHidden } from "./tasks";

/** Waits for the task of a request. The caller reports the result, so `Tasks` does not. */
export async function completed(request: Asked<Task>, report: (task?: Task) => void = () => {}) {
  const task = await answerOf(request);
  setHidden(task, true);
  return followed(task, report);
}

/** Runs one task at a time. If the component is closed first, the task continues under `Tasks`. */
export function useJob() {
  const [task, setTask] = useState<Task>();
  const current = useRef<Task>(undefined);
  const act = useAct();
  useEffect(() => () => current.current && setHidden(current.current, false), []);
  const report = (task?: Task) => {
    current.current = task;
    setTask(task);
  };
  const run = async (request: Asked<Task>) => {
    const { step, what } = await completed(request, report).finally(report);
    await act(`Completed: ${step ?? what}`, async () => {});
  };
  return { run, progress: task && <Running task={task} /> };
}

export type Job = ReturnType<typeof useJob>;

type Props = Omit<ComponentProps<typeof FormDialog>, "onSave"> & { onSave: (run: Job["run"]) => Promise<unknown> };

export function JobDialog({ onSave, children, ...dialog }: Props) {
  const { run, progress } = useJob();
  return (
    <FormDialog {...dialog} cancel={progress && "Run in background"} onSave={() => onSave(run)}>
      {children}
      {progress}
    </FormDialog>
  );
}

/** The one open dialog of a page or card. */
export function useDialog() {
  const [dialog, open] = useState<ReactNode>();
  const onClose = () => open(undefined);
  const ask = (question: Question) => open(<Ask question={question} onClose={onClose} />);
  return { dialog, open, ask, onClose };
}

export type Dialogs = ReturnType<typeof useDialog>;
