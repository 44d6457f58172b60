/** The form that mutes a health check, and the list of mutes. */

import { Button } from "@patternfly/react-core";
import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, TextField } from "../../parts/fields";
import { useMay } from "../../parts/session";
import { moment } from "../../parts/words";

export function MuteForm({ check, onClose }: { check: Schemas["HealthCheck"]; onClose: () => void }) {
  const [reason, setReason] = useState("");
  const [date, setDate] = useState("");
  const [time, setTime] = useState("09:00");
  const [force, setForce] = useState(false);
  const end = new Date(`${date}T${time}`);
  const { name, subject, host } = check;
  const save = () =>
    answerOf(
      client.POST("/api/v1/health/mutes", {
        body: { check: name, subject, host, reason, force, until: end.toISOString() },
      }),
    );
  return (
    <FormDialog
      title={`Mute ${name} for ${subject}`}
      about="A muted problem sends no alerts and does not count in the health status."
      save="Mute"
      wrong={!reason.trim() || Number.isNaN(end.getTime())}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Reason" value={reason} onChange={setReason} help="For example: replacement ordered." required />
      <TextField
        label="End date"
        type="date"
        value={date}
        onChange={setDate}
        help="At most a year from now."
        required
      />
      <TextField label="End time" type="time" value={time} onChange={setTime} required />
      {check.severity === "warning" && (
        <CheckField label="Stay muted if the problem becomes critical" value={force} onChange={setForce} />
      )}
    </FormDialog>
  );
}

export function Mutes({ mutes }: { mutes: Schemas["HealthMute"][] }) {
  const act = useAct();
  const administrator = useMay("administrator");
  const unmute = ({ check, subject, host }: Schemas["HealthMute"]) =>
    act(`Check ${check} unmuted`, () =>
      answerOf(
        client.DELETE("/api/v1/health/mutes/{check}", {
          params: { path: { check }, query: { subject: subject ?? undefined, host: host ?? undefined } },
        }),
      ),
    );
  return (
    <ul className="checks" aria-label="Muted health checks">
      {mutes.map((mute) => (
        <li key={`${mute.scope} ${mute.check} ${mute.host} ${mute.subject}`}>
          <p>
            <strong>{`Muted: ${mute.check} for ${mute.subject ?? "all subjects"}${mute.host ? ` on ${mute.host}` : ""}`}</strong>
          </p>
          <p>{`Until ${moment(mute.until)}, by ${mute.by}: ${mute.reason}`}</p>
          {administrator && mute.scope !== "member" && (
            <Button variant="link" isInline onClick={() => void unmute(mute)}>
              Unmute
            </Button>
          )}
        </li>
      ))}
    </ul>
  );
}
