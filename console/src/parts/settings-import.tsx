/** Restores the settings and secrets of a running host from an exported file. */

import { Alert, Button } from "@patternfly/react-core";
import { useState } from "react";
import { client, type Schemas } from "../api/client";
import { answerOf, useAct } from "./act";
import { FormDialog } from "./dialog";
import { Diff } from "./diff";
import { CheckField, TextField } from "./fields";
import { useForm } from "./form";
import { UploadField } from "./upload";
import { textOf } from "./words";

interface Preview {
  body: Schemas["SettingsText"];
  difference: Schemas["Difference"];
}

const NOT_AN_EXPORT = {
  code: "invalid-request",
  what: "The file is empty or is not a settings export",
  next_step: "choose a .toml file from Export; a host backup needs `sanctum host restore`",
};

export function SettingsImport({ onClose }: { onClose: () => void }) {
  const act = useAct();
  const { values, bind } = useForm({ file: undefined as File | undefined, passphrase: "" });
  const [preview, setPreview] = useState<Preview>();
  const [accepted, setAccepted] = useState(false);
  if (!preview) {
    const compare = async () => {
      const text = values.file ? await textOf(values.file) : "";
      if (/^\s*(\{|$)/.test(text)) throw NOT_AN_EXPORT;
      const body = { text, passphrase: values.passphrase || undefined };
      setAccepted(false);
      setPreview({ body, difference: await answerOf(client.POST("/api/v1/settings/diff", { body })) });
      return false;
    };
    return (
      <FormDialog title="Import settings" save="Compare" wrong={!values.file} onSave={compare} onClose={onClose}>
        <UploadField label="Settings file" help="It replaces all settings of this host." {...bind("file")} />
        <TextField
          label="Passphrase"
          type="password"
          autoComplete="off"
          help="Needed for a file that was exported with secrets."
          {...bind("passphrase")}
        />
      </FormDialog>
    );
  }
  const { generation, changed, text, secrets = [], secrets_removed: removed = [] } = preview.difference;
  const apply = async () => {
    const sent = { params: { query: { expect: generation } }, body: preview.body };
    const result = await answerOf(client.POST("/api/v1/settings/apply", sent));
    await act("Settings imported", async () => result);
  };
  return (
    <FormDialog
      key="preview"
      title="Import settings"
      save="Replace settings"
      wrong={!accepted}
      onSave={apply}
      onClose={onClose}
    >
      {changed && (
        <Alert isInline variant="warning" title="Everything that the file lacks is removed">
          <p>Image files and encryption keys are kept. A removed RAM disk loses its data.</p>
          {secrets.length > 0 && <p>Secrets that are created or replaced: {secrets.join(", ")}</p>}
          {removed.length > 0 && <p>Secrets that are deleted permanently: {removed.join(", ")}</p>}
          {/^[-+]\s*(console|listen)\b/m.test(text) && (
            <p>The addresses of this host change. You may lose access to this web console.</p>
          )}
        </Alert>
      )}
      <Diff text={text || "No setting changes."} />
      {changed && <CheckField label="I have reviewed the changes" value={accepted} onChange={setAccepted} />}
      <Button variant="link" isInline onClick={() => setPreview(undefined)}>
        Go back to compare again
      </Button>
    </FormDialog>
  );
}
