import { List, ListItem, ProgressStep, ProgressStepper, Spinner } from "@patternfly/react-core";
import type { Schemas } from "../api/client";
import { withCode } from "./code";

/** What a piece of work with several steps came to. `current` is the step in progress. */
export function Process({ report, current }: { report: Schemas["ProcessReport"]; current?: string | null }) {
  return (
    <>
      <ProgressStepper isVertical aria-label="Steps performed">
        {report.steps.map((step, place) => (
          <ProgressStep
            key={step.what}
            id={`step-${place}`}
            titleId={`step-${place}-title`}
            variant={step.failed ? "danger" : "success"}
            description={step.detail}
            aria-label={step.failed ? "Failed" : "Completed"}
          >
            {step.what}
          </ProgressStep>
        ))}
        {current && current !== report.steps.at(-1)?.what && (
          <ProgressStep
            id="step-current"
            titleId="step-current-title"
            isCurrent
            icon={<Spinner size="sm" aria-label="Working" />}
            aria-label="In progress"
          >
            {current}
          </ProgressStep>
        )}
      </ProgressStepper>
      {report.next_steps.length > 0 && (
        <List>
          {report.next_steps.map((next) => (
            <ListItem key={next}>{withCode(next)}</ListItem>
          ))}
        </List>
      )}
    </>
  );
}

/** Whether all of it was done. */
export const allDone = (report: Schemas["ProcessReport"]) => report.steps.every((step) => !step.failed);
