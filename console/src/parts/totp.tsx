/** Two-factor authentication of the signed-in user. */

import { Content } from "@patternfly/react-core";
import { useContext, useEffect, useState } from "react";
import { encode } from "uqr";
import { homeClient, type Schemas } from "../api/client";
import { answerOf } from "./act";
import { FormDialog } from "./dialog";
import { TextField } from "./fields";
import { ShownOnce } from "./secret";
import { Session } from "./session";
import { Trouble } from "./trouble";

const TITLE = "Two-factor authentication";

export function CodeField(props: {
  value: string;
  onChange: (code: string) => void;
  help?: string;
  required?: boolean;
}) {
  return (
    <TextField
      label="One-time code"
      autoComplete="one-time-code"
      help="From your authenticator app, or a recovery code."
      {...props}
    />
  );
}

function QrCode({ text }: { text: string }) {
  const { data, size } = encode(text, { border: 4 });
  const path = data.flatMap((row, y) => row.map((dark, x) => (dark ? `M${x} ${y}h1v1h-1z` : ""))).join("");
  return (
    <svg
      role="img"
      aria-label="QR code of the key"
      viewBox={`0 0 ${size} ${size}`}
      width={220}
      shapeRendering="crispEdges"
    >
      <rect width={size} height={size} fill="white" />
      <path d={path} fill="black" />
    </svg>
  );
}

export function OwnTotp({ onClose }: { onClose: () => void }) {
  const { name: user, totp } = useContext(Session);
  // The session changes while the recovery codes are still shown.
  const [enabled] = useState(totp);
  const [key, setKey] = useState<Schemas["TotpKey"]>();
  const [error, setError] = useState<unknown>();
  const [password, setPassword] = useState("");
  const [code, setCode] = useState("");
  const [recovery, setRecovery] = useState<string[]>();
  useEffect(() => {
    if (!enabled)
      answerOf(homeClient.POST("/api/v1/users/{user}/totp/key", { params: { path: { user } } })).then(setKey, setError);
  }, [enabled, user]);
  const save = async () => {
    const params = { path: { user } };
    if (!key)
      return answerOf(homeClient.POST("/api/v1/users/{user}/totp/disable", { params, body: { password, code } }));
    const made = await answerOf(
      homeClient.PUT("/api/v1/users/{user}/totp", { params, body: { key: key.key, password, code } }),
    );
    setRecovery(made.recovery_codes);
    return false;
  };
  if (recovery) {
    return (
      <FormDialog
        title={TITLE}
        about="Two-factor authentication is enabled. Each recovery code works once in place of a one-time code."
        save="Done"
        done
        onSave={async () => {}}
        onClose={onClose}
      >
        <ShownOnce title="Recovery codes" secret={recovery.join(" ")} />
      </FormDialog>
    );
  }
  return (
    <FormDialog
      title={TITLE}
      about={
        enabled
          ? "Two-factor authentication is enabled."
          : "Scan the QR code with an authenticator app, or enter the key there."
      }
      save={enabled ? "Disable" : "Enable"}
      wrong={!password || !code || !(enabled || key)}
      onSave={save}
      onClose={onClose}
    >
      {error !== undefined && <Trouble error={error} />}
      {key && (
        <Content>
          <QrCode text={key.uri} />
          <p>
            Key: <code>{key.key}</code>
          </p>
        </Content>
      )}
      <TextField
        label="Password"
        type="password"
        autoComplete="current-password"
        value={password}
        onChange={setPassword}
        required
      />
      <CodeField value={code} onChange={setCode} required {...(key && { help: "The code that the app shows." })} />
    </FormDialog>
  );
}
