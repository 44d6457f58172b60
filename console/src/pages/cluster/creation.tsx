/** The progress and the report of creating the cluster. The service keeps both, so they survive a reload. */

import { Alert, Stack } from "@patternfly/react-core";
import { Link } from "wouter";
import { api } from "../../api/client";
import { allDone, Process } from "../../parts/process";
import { Answered, Nothing, Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";

/** Polling interval during a creation, in milliseconds. */
const POLL = 300;

/** Polls while a creation is running, or `expected` to start. */
export const useCreation = (expected = false) =>
  api.useQuery(
    "get",
    "/api/v1/cluster/creation",
    {},
    { refetchInterval: (query) => (expected || query.state.data?.creation?.current_step ? POLL : false) },
  );

export function CreationPage() {
  const shown = useCreation();
  return (
    <View title="Cluster creation report" about={<Link href="/">Cluster</Link>}>
      <Answered of={shown}>
        {({ creation }) => {
          if (!creation)
            return <Nothing title="No report">The report is on the node that created the cluster.</Nothing>;
          const { name, report, problem, current_step } = creation;
          const done = allDone(report);
          return (
            <Stack hasGutter>
              {current_step && <Alert isInline variant="info" title={`Creating cluster ${name}`} />}
              {problem && <Trouble error={problem} />}
              {!current_step && !problem && (
                <Alert
                  isInline
                  variant={done ? "success" : "warning"}
                  title={`Cluster ${name} created${done ? "" : " with errors"}`}
                >
                  <Link href="/">Open the cluster to add disks and roles</Link>
                </Alert>
              )}
              <Process report={report} current={current_step} />
            </Stack>
          );
        }}
      </Answered>
    </View>
  );
}
