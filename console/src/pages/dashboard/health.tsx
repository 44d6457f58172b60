/** The failing health checks of this host and its cluster. */

import { Alert, Button, Label, Skeleton } from "@patternfly/react-core";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { client, problemOf, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { withCode } from "../../parts/code";
import { labelOf } from "../../parts/labels";
import { useMay } from "../../parts/session";
import { ProblemText } from "../../parts/trouble";
import { moment, some } from "../../parts/words";
import { MuteForm, Mutes } from "./mutes";
import { RemedyButtons } from "./remedy-buttons";

/** Milliseconds between two requests, and the longest wait for a response. */
const REFRESH = 2000;
const TIMEOUT = 8000;
/** Checks that are listed until the user asks for all. */
const LISTED = 10;

const VARIANTS = { ok: "success", warning: "warning", critical: "danger" } as const;

/** An old result must not pass for a current one: a silent host and an offline browser are errors, and nothing is cached. */
export const useHealth = () =>
  useQuery({
    queryKey: ["health"],
    queryFn: () => answerOf(client.GET("/api/v1/health", { signal: AbortSignal.timeout(TIMEOUT) })),
    refetchInterval: REFRESH,
    networkMode: "always",
    gcTime: 0,
  });

export function Health({ query: { data, error } }: { query: ReturnType<typeof useHealth> }) {
  const [all, setAll] = useState(false);
  if (error) {
    const problem = problemOf(error);
    return (
      <Alert isInline isLiveRegion component="h2" variant="warning" data-health="unknown" title="Health is unknown">
        <p>{withCode(problem.what)}</p>
        <ProblemText problem={problem} />
      </Alert>
    );
  }
  if (!data) return <Skeleton height="3.5rem" screenreaderText="Loading" />;
  const { status, checks, muted = [], mutes = [] } = data;
  const passing = muted.length ? some(muted.length, "muted problem") : "No problems detected";
  const title = status === "ok" ? passing : `${some(checks.length, "problem")} detected`;
  return (
    <Alert
      isInline
      component="h2"
      variant={VARIANTS[status]}
      data-health={status}
      title={<span role="status">{title}</span>}
    >
      {checks.length > 0 && (
        <>
          <ul className="checks" aria-label="Failing health checks">
            {(all ? checks : checks.slice(0, LISTED)).map((check) => (
              <Check key={`${check.name} ${check.host} ${check.subject}`} check={check} />
            ))}
          </ul>
          {checks.length > LISTED && (
            <Button variant="link" isInline onClick={() => setAll(!all)}>
              {all ? "Show fewer" : `Show all ${checks.length}`}
            </Button>
          )}
        </>
      )}
      {mutes.length > 0 && <Mutes mutes={mutes} />}
    </Alert>
  );
}

function Check({ check }: { check: Schemas["HealthCheck"] }) {
  const administrator = useMay("administrator");
  const [muting, setMuting] = useState(false);
  return (
    <li data-check={check.name} data-subject={check.subject} data-severity={check.severity}>
      <p>
        <Label isCompact status={VARIANTS[check.severity]}>
          {labelOf(check.severity)}
        </Label>{" "}
        <strong>
          {check.scope === "member" && `${check.host}: `}
          {withCode(check.message)}
        </strong>
      </p>
      <p>Cause: {withCode(check.cause)}</p>
      <p>What to do: {withCode(check.remedy)}</p>
      <p className="subtle">{`${check.name}${check.host ? ` on ${check.host}` : ""}, since ${moment(check.since)}`}</p>
      <div className="actions">
        <RemedyButtons check={check} />
        {administrator && (
          <Button variant="link" isInline onClick={() => setMuting(true)}>
            Mute
          </Button>
        )}
      </div>
      {muting && <MuteForm check={check} onClose={() => setMuting(false)} />}
    </li>
  );
}
