/** Secrets: fields for a new CHAP secret, and the one-time display of a generated secret. */

import { Alert, AlertActionCloseButton, ClipboardCopy } from "@patternfly/react-core";
import { ChoiceField, TextField } from "./fields";

/** The Windows initiator accepts only secrets of these lengths. */
const [SHORTEST, LONGEST] = [12, 16];
/** 32 characters that are hard to confuse. 256 is a multiple of 32, so each is equally likely. */
const ALPHABET = "abcdefghijkmnpqrstuvwxyz23456789";

/** A random CHAP secret of 80 bits. The browser generates it, because the API never returns a CHAP secret. */
export const generateSecret = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(LONGEST)), (byte) => ALPHABET[byte % ALPHABET.length]).join("");

/** The validation message for a typed secret. `undefined` stands for a generated secret. */
export const wrongSecret = (secret?: string) =>
  secret !== undefined &&
  (secret.length < SHORTEST || secret.length > LONGEST) &&
  `Enter ${SHORTEST} to ${LONGEST} characters. The Windows initiator accepts no other length.`;

export function SecretFields({ secret, onChange }: { secret?: string; onChange: (secret?: string) => void }) {
  return (
    <>
      <ChoiceField
        label="Secret"
        value={secret === undefined ? "generate" : "enter"}
        onChange={(source) => onChange(source === "enter" ? "" : undefined)}
        options={[
          ["generate", "Generate a secret", "The secret is shown once, after it is saved."],
          ["enter", "Enter a secret"],
        ]}
      />
      {secret !== undefined && (
        <TextField
          label="CHAP secret"
          type="password"
          value={secret}
          onChange={onChange}
          wrong={secret !== "" && wrongSecret(secret)}
          help={`${SHORTEST} to ${LONGEST} characters. Enter the same secret on the initiator.`}
          autoComplete="new-password"
          required
        />
      )}
    </>
  );
}

export function ShownOnce({ title, secret, onClose }: { title: string; secret: string; onClose?: () => void }) {
  return (
    <Alert isInline variant="info" title={title} actionClose={onClose && <AlertActionCloseButton onClose={onClose} />}>
      <p>Copy it now. It is not shown again.</p>
      <ClipboardCopy isReadOnly isCode className="secret" hoverTip="Copy" clickTip="Copied" textAriaLabel={title}>
        {secret}
      </ClipboardCopy>
    </Alert>
  );
}
