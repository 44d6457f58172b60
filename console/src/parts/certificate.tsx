/** The site's TLS certificate, and the three ways to get one. */

import { Button, FormGroup } from "@patternfly/react-core";
import { useId } from "react";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "./act";
import { FormDialog } from "./dialog";
import { Facts } from "./facts";
import { CheckField, TextField } from "./fields";
import { useForm } from "./form";
import { completed, JobDialog, useDialog } from "./job";
import { save } from "./save";
import { useMay } from "./session";
import { Answered } from "./trouble";
import { base64Of } from "./upload";
import { moment } from "./words";

interface Props {
  view: Schemas["SiteCertificate"];
  onClose: () => void;
}

const DELETION = {
  title: "Delete the certificate?",
  lost: "The private key is deleted, and each host presents its own certificate again.",
  act: "Delete",
  done: "Certificate deleted",
  work: () => answerOf(client.DELETE("/api/v1/certificate")),
};

const NAMES = "DNS names and addresses that users type into the browser, separated by commas.";
const namesOf = (view: Props["view"]) => (view.acme ?? view.installed)?.names.join(", ") ?? view.site_name ?? "";

export function Certificate() {
  const certificate = api.useQuery("get", "/api/v1/certificate");
  const administrator = useMay("administrator");
  const act = useAct();
  const { dialog, open, ask, onClose } = useDialog();
  const renew = () => void act("Certificate renewed", () => completed(client.POST("/api/v1/certificate/renew")));
  const actionsOf = (view: Props["view"]) =>
    Object.entries({
      "Upload certificate": () => open(<Upload onClose={onClose} />),
      "Signing request": () => open(<Request view={view} onClose={onClose} />),
      "Order by ACME": () => open(<Acme view={view} onClose={onClose} />),
      ...(view.acme && { "Renew now": renew }),
      ...((view.installed || view.request_open) && { "Delete certificate": () => ask(DELETION) }),
    });
  return (
    <Answered of={certificate}>
      {(view) => (
        <>
          <Facts
            facts={[
              ["Names", view.installed?.names.join(", ") ?? "None is installed; each host presents its own"],
              ["Issuer", view.installed?.issuer],
              ["Valid until", view.installed && moment(view.installed.not_after)],
              ["Key fingerprint", view.installed?.fingerprint],
              ["Renewal", view.installed && (view.acme ? `Automatic, from ${view.acme.directory}` : "Manual")],
              ["Last renewal", view.renewal_error],
              ["Signing request", view.request_open ? "Waiting for its certificate" : undefined],
            ]}
          />
          {administrator && (
            <div className="actions below">
              {actionsOf(view).map(([title, onClick]) => (
                <Button key={title} variant="secondary" onClick={onClick}>
                  {title}
                </Button>
              ))}
            </div>
          )}
          {dialog}
        </>
      )}
    </Answered>
  );
}

function Upload({ onClose }: Pick<Props, "onClose">) {
  const id = useId();
  const { values, bind } = useForm({ files: [] as File[], password: "", force: false });
  const upload = async () => {
    const files = await Promise.all(values.files.map(base64Of));
    return answerOf(client.PUT("/api/v1/certificate", { body: { ...values, files } }));
  };
  return (
    <FormDialog
      title="Upload certificate"
      about="PEM, DER or PFX files with the certificate, its issuers and its key. A certificate for a signing request needs no key."
      save="Install"
      wrong={!values.files.length}
      onSave={upload}
      onClose={onClose}
    >
      <FormGroup label="Files" fieldId={id} isRequired>
        <input
          id={id}
          type="file"
          multiple
          onChange={(event) => bind("files").onChange([...(event.target.files ?? [])])}
        />
      </FormGroup>
      <TextField label="PFX password" type="password" autoComplete="off" {...bind("password")} />
      <CheckField label="Accept other names than the current ones" {...bind("force")} />
    </FormDialog>
  );
}

function Request({ view, onClose }: Props) {
  const { values, bind } = useForm({ names: namesOf(view) });
  const download = async () => {
    const request = await answerOf(client.POST("/api/v1/certificate/request", { body: { names: [values.names] } }));
    save("sanctum.csr", request.pem);
  };
  return (
    <FormDialog
      title="Signing request"
      about="Give the file to your certificate authority, and upload the certificate that it issues."
      save="Download"
      onSave={download}
      onClose={onClose}
    >
      <TextField label="Names" help={NAMES} {...bind("names")} />
    </FormDialog>
  );
}

function Acme({ view, onClose }: Props) {
  const { values, bind } = useForm({
    names: namesOf(view),
    directory: view.acme?.directory ?? "https://acme-v02.api.letsencrypt.org/directory",
    email: "",
    port: String(view.acme?.http_port ?? 80),
    id: "",
    key: "",
    agreed: false,
    force: false,
  });
  const body = {
    names: [values.names],
    directory: values.directory,
    agree_to_terms: values.agreed,
    email: values.email || null,
    http_port: Number(values.port),
    eab_id: values.id || null,
    eab_key: values.key || null,
    force: values.force,
  };
  return (
    <JobDialog
      title="Order by ACME"
      about="The ACME server must reach each name on port 80. The certificate is then renewed automatically."
      save="Order"
      wrong={!values.agreed || !/^\d+$/.test(values.port.trim())}
      onSave={(run) => run(client.PUT("/api/v1/certificate/acme", { body }))}
      onClose={onClose}
    >
      <TextField label="Names" help={NAMES} {...bind("names")} />
      <TextField label="Directory URL" {...bind("directory")} />
      <TextField label="Email address" {...bind("email")} />
      <TextField
        label="Port for challenges"
        help="Change it only if port 80 is forwarded to another."
        {...bind("port")}
      />
      <TextField label="Account binding ID" help="Only if the certificate authority gave you one." {...bind("id")} />
      {values.id && <TextField label="Account binding key" type="password" autoComplete="off" {...bind("key")} />}
      <CheckField label="Accept other names than the current ones" {...bind("force")} />
      <CheckField label="I accept the certificate authority's terms of service" {...bind("agreed")} />
    </JobDialog>
  );
}
