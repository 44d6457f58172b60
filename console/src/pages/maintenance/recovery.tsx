/** Downloads configuration backups, and restores a cluster from one. */

import { Button } from "@patternfly/react-core";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, LinesField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { useDialog } from "../../parts/job";
import { usePassphrase } from "../../parts/passphrase";
import { save } from "../../parts/save";
import { Section } from "../../parts/section";
import { UploadField } from "../../parts/upload";
import { textOf } from "../../parts/words";
import { type Closable, tokensOf, Workflow } from "../../parts/workflow";

export function ConfigBackups({ host }: { host: Schemas["HostView"] }) {
  const { dialog, open, ask, onClose } = useDialog();
  const forget = {
    title: `Make ${host.name} forget cluster ${host.cluster}?`,
    lost: "Do this only if the host was evicted while it was off, or the cluster was restored on other hosts. It deletes its copy of the cluster's database.",
    act: "Forget cluster",
    done: "The host is no longer a node",
    type: host.name,
    work: () => answerOf(client.DELETE("/api/v1/host/cluster")),
  };
  const button = (title: string, onClick: () => void) => (
    <Button variant="secondary" onClick={onClick}>
      {title}
    </Button>
  );
  return (
    <Section title="Configuration">
      <p>
        A configuration backup is one encrypted file with settings, users and keys. It holds no data of LUNs or VMs.
      </p>
      <div className="actions below">
        {button("Back up host", () => open(<Download scope="host" onClose={onClose} />))}
        {host.cluster && button("Back up cluster", () => open(<Download scope="cluster" onClose={onClose} />))}
        {host.cluster
          ? button(forget.act, () => ask(forget))
          : button("Restore cluster", () => open(<Restore onClose={onClose} />))}
      </div>
      {dialog}
    </Section>
  );
}

function Download({ scope, onClose }: Closable & { scope: "host" | "cluster" }) {
  const act = useAct();
  const { fields, passphrase = "" } = usePassphrase(
    "Keep it and the file away from the site. A lost passphrase cannot be recovered.",
  );
  const submit = async () => {
    const sent = { body: { passphrase } };
    const { name, text, warnings } = await answerOf(
      scope === "host" ? client.POST("/api/v1/host/backup", sent) : client.POST("/api/v1/cluster/backup", sent),
    );
    save(`${scope}-${name}.backup`, text);
    if (warnings.length) throw { code: "refused", what: "The downloaded backup is incomplete", details: warnings };
    await act(`Configuration of ${name} downloaded`, async () => {});
  };
  return (
    <FormDialog title={`Back up ${scope}`} save="Download" wrong={!passphrase} onSave={submit} onClose={onClose}>
      {fields}
    </FormDialog>
  );
}

function Restore({ onClose }: Closable) {
  const { values, bind } = useForm({ file: undefined as File | undefined, passphrase: "", tokens: "", force: false });
  const { file, force } = values;
  const tokens = tokensOf(values.tokens);
  const witness = tokens.find((token) => token.startsWith("sanctum-witness-"));
  const send = async () => {
    const text = file ? await textOf(file) : "";
    const nodes = tokens.filter((token) => token !== witness);
    return client.POST("/api/v1/cluster/restore", {
      body: { text, passphrase: values.passphrase.trim(), nodes, witness, force },
    });
  };
  return (
    <Workflow
      title="Restore cluster"
      about="Do this only after all nodes are lost. Every old node must be reinstalled or stay powered off. Afterwards, sign in as a user of the backup."
      wrong={!file || !values.passphrase}
      send={send}
      onClose={onClose}
    >
      <UploadField label="Backup file" {...bind("file")} />
      <TextField label="Passphrase" type="password" {...bind("passphrase")} autoComplete="off" required />
      <LinesField
        label="Tokens"
        {...bind("tokens")}
        help="A join token of each other node, and a witness token of the witness."
      />
      <CheckField
        label="I have verified that the old nodes are off"
        help="Needed only if a SAN or the witness cannot confirm that."
        {...bind("force")}
      />
    </Workflow>
  );
}
