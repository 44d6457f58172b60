import { useState } from "react";
import { client, guard } from "../api/client";
import { answerOf } from "./act";
import { FormDialog } from "./dialog";
import { TextField } from "./fields";

/** As the service wants it. */
export const PASSWORD_CHARS = 12;

export function wrongPassword(password: string): string | false {
  return password !== "" && password.length < PASSWORD_CHARS && `Enter at least ${PASSWORD_CHARS} characters.`;
}

/** Gives oneself another password; one signs in anew then. */
export function OwnPassword({ onClose }: { onClose: () => void }) {
  const [old, setOld] = useState("");
  const [now, setNow] = useState("");
  const save = async () => {
    await answerOf(client.PUT("/api/v1/session/password", { body: { old, new: now } }));
    guard.forget();
  };
  return (
    <FormDialog
      title="Change password"
      about="Changing your password signs you out everywhere and revokes your API tokens."
      save="Change password"
      wrong={!old || now.length < PASSWORD_CHARS}
      onSave={save}
      onClose={onClose}
    >
      <TextField
        label="Current password"
        type="password"
        autoComplete="current-password"
        value={old}
        onChange={setOld}
        required
      />
      <TextField
        label="New password"
        type="password"
        autoComplete="new-password"
        value={now}
        onChange={setNow}
        wrong={wrongPassword(now)}
        help={`At least ${PASSWORD_CHARS} characters.`}
        required
      />
    </FormDialog>
  );
}
