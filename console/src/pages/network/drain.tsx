/** A portal that is emptied: who may come, and where the others go. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { TextField } from "../../parts/fields";
import { portalOf } from "../../parts/words";

type Portal = Schemas["PortalView"];

/** Has it take sessions again. */
export const resume = (portal: Portal) => () =>
  answerOf(client.DELETE("/api/v1/portals/{portal}/drain", { params: { path: { portal: portal.name } } }));

export function Drain({ portal, onClose }: { portal: Portal; onClose: () => void }) {
  const [to, setTo] = useState("");
  const [seconds, setSeconds] = useState("10");
  const wrong =
    !(/^\d+$/.test(seconds) && Number(seconds) >= 1 && Number(seconds) <= 3600) && "Enter a number from 1 to 3600.";
  const save = () =>
    answerOf(
      client.PUT("/api/v1/portals/{portal}/drain", {
        params: { path: { portal: portal.name } },
        body: { seconds: Number(seconds), ...(to.trim() && { to: portalOf(to) }) },
      }),
    );
  return (
    <FormDialog
      title={`Drain portal ${portal.name}`}
      about="The portal refuses new sessions and asks connected initiators to log out."
      save="Drain"
      wrong={Boolean(wrong)}
      onSave={save}
      onClose={onClose}
    >
      <TextField
        label="Redirect to"
        value={to}
        onChange={setTo}
        placeholder="10.0.0.2:3260"
        help="Optional: another address of the same targets. Without it, initiators use their other paths, or wait if they have none."
      />
      <TextField
        label="Logout timeout (seconds)"
        type="number"
        value={seconds}
        onChange={setSeconds}
        help="Sessions that remain after this time are disconnected."
        wrong={wrong}
      />
    </FormDialog>
  );
}
