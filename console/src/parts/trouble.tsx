/** What goes wrong, in the service's own words. */

import { Alert, Content, EmptyState, EmptyStateBody, Skeleton } from "@patternfly/react-core";
import type { UseQueryResult } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { type Problem, problemOf } from "../api/client";

import { withCode } from "./code";

/** What a problem says beside its title. */
export function ProblemText({ problem }: { problem: Problem }) {
  return (
    <>
      {problem.details?.map((line) => (
        <Content component="p" key={line}>
          {line}
        </Content>
      ))}
      {problem.next_step && <Content component="p">What to do: {withCode(problem.next_step)}</Content>}
    </>
  );
}

export function Trouble({ error }: { error: unknown }) {
  const problem = problemOf(error);
  return (
    <Alert isInline variant="danger" title={withCode(problem.what)}>
      <ProblemText problem={problem} />
    </Alert>
  );
}

/** What a question was answered, once it was. What was known stays while the service does not answer. */
export function Answered<T>({ of, children }: { of: UseQueryResult<T, unknown>; children: (data: T) => ReactNode }) {
  if (of.data !== undefined) return <>{children(of.data)}</>;
  if (of.error) return <Trouble error={of.error} />;
  return <Skeleton height="8rem" screenreaderText="Loading" />;
}

export function Nothing({ title, children }: { title: string; children?: ReactNode }) {
  return (
    <EmptyState titleText={title} headingLevel="h2" variant="sm">
      <EmptyStateBody>{children}</EmptyStateBody>
    </EmptyState>
  );
}
