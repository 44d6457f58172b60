/** The dialog that adds a backup repository or changes its settings. */

import { Alert, AlertActionLink, FormGroup, Grid, TextArea } from "@patternfly/react-core";
import { useId, useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf, once, useAct } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { SHARE_HELP } from "../../parts/mount-source";
import { save } from "../../parts/save";
import { sizeOf } from "../../parts/words";

type Settings = Schemas["Repository"];

/** The destinations, by the prefix of their location. */
const TYPES = {
  "": {
    title: "Directory",
    label: "Path",
    help: "A directory on another disk than the images, such as `/srv/backup`.",
  },
  "rest:": { title: "restic REST server", label: "URL", help: "For example, `https://backup.example.com:8000/san1`." },
  "s3:": { title: "S3", label: "URL", help: "Endpoint and bucket, such as `https://s3.example.com/backups`." },
  "share:": { title: "SMB or NFS share", label: "Share", help: SHARE_HELP },
};
type Prefix = keyof typeof TYPES;

function formOf(settings?: Settings, forSite = false) {
  const prefix = (settings?.location.match(/^(rest|s3):/)?.[0] ?? (forSite ? "share:" : "")) as Prefix;
  return {
    name: settings?.name ?? "",
    prefix,
    address: settings?.location.slice(prefix.length) ?? "",
    user: settings?.user ?? "",
    secret: "",
    region: settings?.region ?? "",
    ca: settings?.ca ?? "",
    deviceRate: String(settings?.device_rate || ""),
    transferRate: String(settings?.transfer_rate || ""),
    password: "",
    repeated: "",
  };
}

type Form = ReturnType<typeof formOf>;
type Bind = (field: keyof Form) => { value: string; onChange: (value: string) => void };

const rateOf = (text: string) => (/^\s*0?\s*$/.test(text) ? 0 : sizeOf(text.replace(/\/s\s*$/, "")));
const wrongRate = (text: string) => rateOf(text) === undefined && "Enter a rate such as 50 MiB/s.";

function requestOf(form: Form, replace: boolean) {
  const remote = (text: string) => (form.prefix && text) || undefined;
  const settings = {
    name: form.name.trim(),
    location: form.prefix + form.address.trim().replace(/^(rest|s3):/, ""),
    user: remote(form.user.trim()),
    region: (form.prefix === "s3:" && form.region.trim()) || undefined,
    ca: remote(form.ca.trim()),
    device_rate: rateOf(form.deviceRate),
    transfer_rate: rateOf(form.transferRate),
  };
  // restic trims a password file, so a password with outer spaces could not be read from one.
  return { settings, password: form.password.trim(), user_secret: remote(form.secret), replace };
}

type Request = ReturnType<typeof requestOf> & { existing: boolean };

/** Adds the repository on the SANs of all pools. A repetition does what is missing. */
async function addToSite(form: Form, request: Request) {
  const { user } = request.settings;
  const isShare = form.prefix === "share:";
  const share = isShare ? { address: form.address, user, password: request.user_secret } : undefined;
  const plain = {
    ...request,
    settings: { ...request.settings, user: undefined, ca: undefined },
    user_secret: undefined,
  };
  const body = { repository: isShare ? plain : request, share };
  const { steps, next_steps } = await answerOf(client.POST("/api/v1/site/repositories", { body }));
  const failed = steps.find((step) => step.failed);
  if (failed)
    throw {
      code: "refused",
      what: `Cannot ${failed.what}`,
      details: [failed.detail],
      next_step: next_steps.join("; "),
    };
  return { created: !request.existing };
}

interface Props {
  settings?: Settings;
  /** The repository is for the VMs of all pools, not for one SAN. */
  forSite?: boolean;
  onClose: () => void;
}

export function RepositoryForm({ settings, forSite, onClose }: Props) {
  const act = useAct();
  const [form, setForm] = useState(formOf(settings, forSite));
  const [savedPassword, setSavedPassword] = useState<string>();
  const bind: Bind = (field) => ({ value: form[field], onChange: (value) => setForm({ ...form, [field]: value }) });
  const [existing, setExisting] = useState(Boolean(settings));
  const body = { ...requestOf(form, Boolean(settings)), existing };
  const { name } = body.settings;
  const matches = body.password !== "" && form.password === form.repeated;
  const isSaved = savedPassword === form.password;
  const submit = async () => {
    const { created } = await (forSite
      ? addToSite(form, body)
      : once((headers) => client.POST("/api/v1/repositories", { body, headers })));
    await act(created ? `New repository ${name} created` : `Connected to existing repository ${name}`, async () => {});
  };
  const rate = (field: keyof Form) => ({ ...bind(field), wrong: wrongRate(form[field]), placeholder: "Unlimited" });
  const connect = settings ? "Save" : "Connect";
  const password = { type: "password", autoComplete: "new-password", required: true } as const;
  return (
    <FormDialog
      title={settings ? `Edit repository ${name}` : "Add repository"}
      about="Creates an encrypted restic repository, or connects to one that already has backups."
      save={existing ? connect : "Create repository"}
      wrong={!name || !form.address || !matches || !isSaved || [form.deviceRate, form.transferRate].some(wrongRate)}
      onSave={submit}
      onClose={onClose}
    >
      <Grid hasGutter md={6}>
        {!settings && <TextField label="Name" {...bind("name")} autoComplete="off" required />}
        <SelectField
          label="Type"
          {...bind("prefix")}
          options={Object.entries(TYPES).flatMap(([prefix, { title }]) =>
            forSite || prefix !== "share:" ? [[prefix, title] as const] : [],
          )}
        />
      </Grid>
      <TextField label={TYPES[form.prefix].label} help={TYPES[form.prefix].help} {...bind("address")} required />
      <CheckField label="Connect to an existing repository" value={existing} onChange={setExisting} />
      {form.prefix && <ServerFields prefix={form.prefix} bind={bind} />}
      <Grid hasGutter md={6}>
        <TextField label="Device rate limit" {...rate("deviceRate")} help="For example, 100 MiB/s." />
        <TextField label="Transfer rate limit" {...rate("transferRate")} />
        <TextField label="Repository password" {...password} {...bind("password")} />
        <TextField
          label="Repeat password"
          {...password}
          {...bind("repeated")}
          wrong={form.repeated !== "" && !matches && "The passwords do not match."}
        />
      </Grid>
      <Alert
        isInline
        variant="warning"
        title="Save the password outside this host"
        actionLinks={
          <AlertActionLink isDisabled={!matches} onClick={() => save(`${name}-password.txt`, `${body.password}\n`)}>
            Download password file
          </AlertActionLink>
        }
      >
        If this host is lost, no backup can be restored without the password. It is not shown again.
      </Alert>
      <CheckField
        label="I have saved the password"
        value={isSaved}
        onChange={(checked) => setSavedPassword(checked ? form.password : undefined)}
      />
    </FormDialog>
  );
}

function ServerFields({ prefix, bind }: { prefix: Prefix; bind: Bind }) {
  const isS3 = prefix === "s3:";
  const id = useId();
  const ca = bind("ca");
  return (
    <Grid hasGutter md={6}>
      <TextField
        label={isS3 ? "Access key ID" : "Server user name"}
        {...bind("user")}
        autoComplete="off"
        required={isS3}
      />
      <TextField
        label={isS3 ? "Secret key" : "Server password"}
        {...bind("secret")}
        type="password"
        autoComplete="new-password"
        required={isS3}
      />
      {prefix !== "share:" && (
        <FormGroup label="CA certificate (PEM)" fieldId={id}>
          <TextArea
            id={id}
            rows={1}
            placeholder="System default"
            value={ca.value}
            onChange={(_, value) => ca.onChange(value)}
          />
        </FormGroup>
      )}
      {isS3 && <TextField label="Region" {...bind("region")} placeholder="us-east-1" />}
    </Grid>
  );
}
