/** Who is connected. */

import { useState } from "react";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { Ask, type Question } from "../parts/dialog";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, duration, some } from "../parts/words";

type Session = Schemas["SessionInfo"];

/** Where it comes from; its port tells nobody anything. */
const from = ({ peer }: Session) => peer.replace(/:\d+$/, "").replace(/^\[|\]$/g, "");

const ending = (session: Session): Question => ({
  title: `Disconnect the session of ${session.initiator}?`,
  lost: "Writes still pending on the initiator may be lost. The initiator can reconnect immediately unless an access rule denies it.",
  act: "Disconnect",
  done: "Session disconnected",
  work: () => answerOf(client.DELETE("/api/v1/sessions/{tsih}", { params: { path: { tsih: session.tsih } } })),
});

export default function Sessions() {
  const sessions = api.useQuery("get", "/api/v1/sessions", {}, { refetchInterval: 3000 });
  const devices = api.useQuery("get", "/api/v1/devices");
  const operator = useMay("operator");
  const [question, setQuestion] = useState<Question>();
  const reserved = (session: Session) =>
    (devices.data ?? [])
      .filter(
        (device) => device.live?.reservations.holder === session.initiator && device.lun?.target === session.target,
      )
      .map((device) => device.name)
      .join(", ");
  return (
    <View title="Sessions" about="Active iSCSI sessions.">
      <Answered of={sessions}>
        {(sessions) => (
          <Listing
            label="sessions"
            rows={sessions}
            keyOf={(session) => session.tsih}
            columns={[
              {
                title: "Initiator",
                by: (session) => session.initiator,
                cell: ({ initiator, user }) => (
                  <>
                    <span className="exact">{initiator}</span>
                    <div>{user ? `CHAP: ${user}` : "No authentication"}</div>
                  </>
                ),
              },
              {
                title: "Address",
                by: from,
                // None: the only one was lost, and is waited for.
                cell: (session) => (
                  <>
                    {from(session)}
                    {(session.connections ?? 1) !== 1 && <div>{some(session.connections ?? 1, "connection")}</div>}
                  </>
                ),
              },
              {
                title: "Target",
                by: (session) => session.target,
                cell: (session) => <span className="exact">{session.target}</span>,
              },
              {
                title: "Duration",
                by: (session) => session.age_seconds,
                cell: (session) => duration(session.age_seconds),
              },
              {
                title: "Transferred",
                by: (session) => session.bytes_read + session.bytes_written,
                cell: (session) => (
                  <>
                    <div className="whole">{bytes(session.bytes_read)} read</div>
                    <div className="whole">{bytes(session.bytes_written)} written</div>
                  </>
                ),
              },
              { title: "Reservations", cell: reserved },
            ]}
            actions={(session) =>
              operator ? [{ title: "Disconnect", isDanger: true, onClick: () => setQuestion(ending(session)) }] : []
            }
            empty="No initiators are connected."
          />
        )}
      </Answered>
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}
