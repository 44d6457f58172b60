/** The doctor's checks of a host, and the log of its service. */

import { Alert, Button, List, ListItem } from "@patternfly/react-core";
import { useMutation } from "@tanstack/react-query";
import { client } from "../../api/client";
import { answerOf } from "../../parts/act";
import { Findings, type Report } from "../../parts/findings";
import { Menu } from "../../parts/menu";
import { save } from "../../parts/save";
import { Section } from "../../parts/section";
import { Trouble } from "../../parts/trouble";

/** The output of `sanctum doctor --fix --json`. */
interface Checked {
  before: Report;
  after: Report | null;
  steps: { what: string }[];
  failures: { what: string; why: string }[];
}

export function Doctor() {
  const run = useMutation({
    mutationFn: async (fix: boolean) =>
      (await answerOf(client.POST("/api/v1/host/doctor", { body: { fix } }))) as Checked,
  });
  const { data, error, isPending } = run;
  const check = (
    <Button variant="secondary" isDisabled={isPending} isLoading={isPending} onClick={() => run.mutate(false)}>
      Check host
    </Button>
  );
  return (
    <Section title="Doctor" actions={check}>
      {error && <Trouble error={error} />}
      {!data && !error && "Checks the host's networks, firewall, clock, limits and disks."}
      {data?.failures.map(({ what, why }) => (
        <Alert key={what} isInline variant="danger" title={`Failed: ${what}: ${why}`} />
      ))}
      {data && !data.after && data.steps.length > 0 && (
        <Alert isInline variant="info" title="Automatic fixes">
          <List>
            {data.steps.map(({ what }) => (
              <ListItem key={what}>{what}</ListItem>
            ))}
          </List>
          <Button className="below" onClick={() => run.mutate(true)}>
            Apply fixes
          </Button>
        </Alert>
      )}
      {data && <Findings report={data.after ?? data.before} />}
    </Section>
  );
}

/** Lines on the page. The download has all. */
const SHOWN = 200;
const DAY = { params: { query: { seconds: 24 * 3600 } } };

async function clusterLog() {
  const { nodes } = await answerOf(client.GET("/api/v1/cluster/log", DAY));
  const lines = nodes.flatMap(({ name, lines }) => lines.map((line) => line.replace(" ", ` ${name} `))).sort();
  return [...lines, ...nodes.flatMap(({ name, trouble }) => (trouble ? `${name}: no log: ${trouble}` : []))];
}

export function Log({ isNode }: { isNode: boolean }) {
  const { data, error, mutate } = useMutation({
    mutationFn: (all: boolean) => (all ? clusterLog() : answerOf(client.GET("/api/v1/host/log", DAY))),
  });
  const items = [
    { title: "This service", onClick: () => mutate(false) },
    ...(isNode ? [{ title: "All cluster members", onClick: () => mutate(true) }] : []),
  ];
  return (
    <Section title="Log" actions={<Menu title="Show log" items={items} />}>
      {error && <Trouble error={error} />}
      {data ? (
        <>
          <pre className="exact">{data.slice(-SHOWN).join("\n") || "The log of the last day is empty."}</pre>
          <Button variant="secondary" className="below" onClick={() => save("sanctum.log", `${data.join("\n")}\n`)}>
            Download the last day
          </Button>
        </>
      ) : (
        "The latest lines of the last day."
      )}
    </Section>
  );
}
