import { List, ListItem, ProgressStep, ProgressStepper } from "@patternfly/react-core";
import type { Schemas } from "../api/client";
import { withCode } from "./code";

/** What a piece of work with several steps came to. */
export function Process({ report }: { report: Schemas["ProcessReport"] }) {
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
