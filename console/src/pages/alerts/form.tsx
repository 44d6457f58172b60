/** The form that creates or edits an alert. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, SelectField, TextField } from "../../parts/fields";

export type AlertView = Schemas["AlertView"];
type Type = AlertView["type"];

export const TYPES: Record<Type, string> = {
  mail: "Mail",
  slack: "Slack",
  teams: "Microsoft Teams",
  discord: "Discord",
  ntfy: "ntfy",
  webhook: "Webhook",
  syslog: "Syslog",
  heartbeat: "Heartbeat",
};

export const SEVERITIES: Record<AlertView["severity"], string> = {
  info: "All events",
  warning: "Warning and higher",
  error: "Error and higher",
  critical: "Critical only",
};

const TLS = { starttls: "STARTTLS (port 587)", always: "TLS (port 465)", never: "None (port 25)" };

const URL_HELP: Partial<Record<Type, string>> = {
  slack: "The URL of a Slack incoming webhook.",
  teams: "The URL of a Teams workflow that posts webhook requests to a channel.",
  discord: "The webhook URL from the channel's integration settings.",
  ntfy: "The URL of the topic, such as https://ntfy.example.com/site1.",
  webhook: "Sanctum posts the events to this URL as JSON.",
  heartbeat: "Sanctum requests this URL every minute. Set the monitoring service to report when the requests stop.",
};

const valuesOf = (alert?: AlertView) => ({
  severity: alert?.severity ?? "warning",
  codes: alert?.codes.join(", ") ?? "",
  server: alert?.server ?? "",
  tls: alert?.tls ?? "starttls",
  from: alert?.from ?? "",
  to: alert?.to.join(", ") ?? "",
  user: alert?.user ?? "",
  password: "",
  oauth_tenant: alert?.oauth_tenant ?? "",
  oauth_client_id: alert?.oauth_client_id ?? "",
  protocol: alert?.protocol ?? "udp",
  url: "",
  token: "",
});

type Values = ReturnType<typeof valuesOf>;
type Field = keyof Values;
type Bind = (field: Field) => { value: string; onChange: (value: string) => void };

function fieldsOf(type: Type): Field[] {
  if (type === "heartbeat") return ["url", "token"];
  if (type === "mail")
    return ["severity", "codes", "server", "tls", "from", "to", "user", "password", "oauth_tenant", "oauth_client_id"];
  if (type === "syslog") return ["severity", "codes", "server", "protocol"];
  return ["severity", "codes", "url", ...(type === "webhook" || type === "ntfy" ? (["token"] as const) : [])];
}

/** Only changed fields are sent, which keeps stored secrets and another user's changes to other fields. */
function changeOf(fields: Field[], before: Values, values: Values): Schemas["AlertChange"] {
  const changed = fields.filter((field) => values[field] !== before[field]);
  const value = (field: Field) => {
    // The service splits the recipients, whose quoted names may contain commas.
    if (field === "to") return [values.to];
    return field === "codes" ? values.codes.split(/[,;]/) : values[field];
  };
  return Object.fromEntries(changed.map((field) => [field, value(field)]));
}

export function AlertForm({ alert, onClose }: { alert?: AlertView; onClose: () => void }) {
  const [name, setName] = useState(alert?.name ?? "");
  const [type, setType] = useState<Type>(alert?.type ?? "mail");
  const [values, setValues] = useState(valuesOf(alert));
  const [noToken, setNoToken] = useState(false);
  const bind: Bind = (field) => ({
    value: values[field],
    onChange: (value) => setValues((values) => ({ ...values, [field]: value })),
  });
  const fields = fieldsOf(type);
  const required: Field[] = alert ? ["server", "from", "to"] : ["server", "from", "to", "url"];
  const save = () => {
    const settings = { ...changeOf(fields, valuesOf(alert), values), ...(noToken && { token: "" }) };
    return answerOf(
      alert
        ? client.PATCH("/api/v1/alerts/{alert}", { params: { path: { alert: name } }, body: settings })
        : client.POST("/api/v1/alerts", { body: { name: name.trim(), type, settings } }),
    );
  };
  return (
    <FormDialog
      title={alert ? `Edit alert ${name}` : "Create alert"}
      save={alert ? "Save" : "Create alert"}
      wrong={!name.trim() || fields.some((field) => required.includes(field) && !values[field].trim())}
      onSave={save}
      onClose={onClose}
    >
      {!alert && <TextField label="Name" value={name} onChange={setName} required />}
      {!alert && (
        <SelectField
          label="Type"
          value={type}
          onChange={(type) => setType(type as Type)}
          options={Object.entries(TYPES)}
        />
      )}
      {fields.includes("server") && (
        <TextField label="Server" {...bind("server")} help="Host name or address, with an optional :PORT." required />
      )}
      {type === "mail" && <MailFields bind={bind} hasPassword={Boolean(alert?.user)} />}
      {type === "syslog" && (
        <SelectField label="Protocol" {...bind("protocol")} options={Object.entries({ udp: "UDP", tcp: "TCP" })} />
      )}
      {fields.includes("url") && (
        <TextField
          label="URL"
          {...bind("url")}
          help={URL_HELP[type]}
          placeholder={alert && "Unchanged"}
          autoComplete="off"
          required={!alert}
        />
      )}
      {fields.includes("token") && !noToken && (
        <TextField label="Bearer token" {...bind("token")} {...secret(alert?.has_token)} />
      )}
      {alert?.has_token && <CheckField label="Remove the token" value={noToken} onChange={setNoToken} />}
      {type !== "heartbeat" && <FilterFields bind={bind} />}
    </FormDialog>
  );
}

const secret = (isStored?: boolean) =>
  ({ type: "password", autoComplete: "new-password", placeholder: isStored ? "Unchanged" : "" }) as const;

function MailFields({ bind, hasPassword }: { bind: Bind; hasPassword: boolean }) {
  const hasOauth = bind("oauth_tenant").value.trim() !== "";
  return (
    <>
      <SelectField label="Encryption" {...bind("tls")} options={Object.entries(TLS)} />
      <TextField label="From" {...bind("from")} required />
      <TextField label="To" {...bind("to")} help="Separate addresses with commas." required />
      <TextField
        label="SMTP user"
        {...bind("user")}
        help="Leave empty if the server needs no authentication."
        autoComplete="off"
      />
      <TextField
        label="Microsoft 365 tenant"
        {...bind("oauth_tenant")}
        help="To sign in with OAuth, enter the tenant's ID or domain. The SMTP user is then the mailbox."
      />
      {hasOauth && <TextField label="Application (client) ID" {...bind("oauth_client_id")} required />}
      <TextField label={hasOauth ? "Client secret" : "SMTP password"} {...bind("password")} {...secret(hasPassword)} />
    </>
  );
}

function FilterFields({ bind }: { bind: Bind }) {
  return (
    <>
      <SelectField label="Severity" {...bind("severity")} options={Object.entries(SEVERITIES)} />
      <TextField
        label="Event codes"
        {...bind("codes")}
        help="Send only these codes, separated by commas. Leave empty for all problems."
      />
    </>
  );
}
