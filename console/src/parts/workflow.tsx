/** A dialog for work with several steps. */

import { type ReactNode, useState } from "react";
import type { Schemas } from "../api/client";
import { type Asked, answerOf } from "./act";
import { FormDialog } from "./dialog";
import { allDone, Process } from "./process";

type Report = Schemas["ProcessReport"];
export type Closable = { onClose: () => void };

interface WorkflowProps extends Closable {
  title: string;
  about: string;
  wrong?: boolean;
  send: () => Asked<Report>;
  children?: ReactNode;
}

/** A form that ends with the report of its steps, because tokens work only once. */
export function Workflow({ title, send, children, ...dialog }: WorkflowProps) {
  const [report, setReport] = useState<Report>();
  const save = async () => {
    if (!report) setReport(await answerOf(send()));
    return Boolean(report);
  };
  const close = report && (allDone(report) ? "Done" : "Dismiss");
  return (
    <FormDialog {...dialog} title={title} save={close ?? title} done={Boolean(report)} onSave={save}>
      {report ? <Process report={report} /> : children}
    </FormDialog>
  );
}

/** A token may be broken over several lines. */
export const tokensOf = (text: string) =>
  text
    .split(/(?<=^|\s)(?=sanctum-)/)
    .map((token) => token.trim())
    .filter(Boolean);
