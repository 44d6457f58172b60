/** The list of alerts. */

import { Button } from "@patternfly/react-core";
import { useState } from "react";
import { api, client } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { Ask, type Question } from "../parts/dialog";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { AlertForm, type AlertView, SEVERITIES, TYPES } from "./alerts/form";

const removal = (alert: string): Question => ({
  title: `Delete alert ${alert}?`,
  lost: "The alert's secrets and queued messages are also deleted.",
  act: "Delete",
  done: `Alert ${alert} deleted`,
  work: () => answerOf(client.DELETE("/api/v1/alerts/{alert}", { params: { path: { alert } } })),
});

export default function Alerts() {
  const alerts = api.useQuery("get", "/api/v1/alerts");
  const administrator = useMay("administrator");
  const [editing, setEditing] = useState<{ alert?: AlertView }>();
  const [question, setQuestion] = useState<Question>();
  // If a host's alert has the name of a cluster-wide alert, the API addresses the cluster-wide one.
  const mayEdit = (alert: AlertView) =>
    administrator &&
    alert.scope !== "other-node" &&
    alerts.data?.find(({ name }) => name === alert.name)?.scope === alert.scope;
  return (
    <View
      title="Alerts"
      about="An alert sends a message when a problem starts, gets worse and is resolved."
      actions={administrator && <Button onClick={() => setEditing({})}>Create alert</Button>}
    >
      <Answered of={alerts}>
        {(alerts) => (
          <Listing
            label="alerts"
            rows={alerts}
            keyOf={(alert) => `${alert.scope}/${alert.nodes}/${alert.name}`}
            columns={[
              { title: "Name", by: (alert) => alert.name, cell: (alert) => alert.name },
              { title: "Type", cell: (alert) => TYPES[alert.type] },
              { title: "Destination", cell: (alert) => alert.to.join(", ") || alert.server },
              {
                title: "Sends",
                cell: (alert) =>
                  alert.type === "heartbeat" ? "Every minute" : alert.codes.join(", ") || SEVERITIES[alert.severity],
              },
              {
                title: "Scope",
                cell: (alert) => (alert.scope === "cluster" ? "Cluster" : alert.nodes.join(", ") || "This host"),
              },
              { title: "Status", cell: (alert) => (alert.error ? `Undeliverable: ${alert.error}` : "Active") },
              ...(administrator
                ? [{ title: "Test", cell: (alert: AlertView) => mayEdit(alert) && <Test alert={alert.name} /> }]
                : []),
            ]}
            actions={(alert) =>
              mayEdit(alert)
                ? [
                    { title: "Edit", onClick: () => setEditing({ alert }) },
                    { title: "Delete", isDanger: true, onClick: () => setQuestion(removal(alert.name)) },
                  ]
                : []
            }
            empty="Create an alert to be notified of problems by mail, chat, webhook or syslog."
          />
        )}
      </Answered>
      {editing && <AlertForm alert={editing.alert} onClose={() => setEditing(undefined)} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

function Test({ alert }: { alert: string }) {
  const act = useAct();
  const [busy, setBusy] = useState(false);
  const send = async () => {
    setBusy(true);
    await act(`Test message of ${alert} sent`, () =>
      answerOf(client.POST("/api/v1/alerts/{alert}/test", { params: { path: { alert } } })),
    );
    setBusy(false);
  };
  return (
    <Button variant="secondary" size="sm" isDisabled={busy} isLoading={busy} onClick={send}>
      Send test
    </Button>
  );
}
