/** Settings for sign-in with Active Directory or LDAP accounts. */

import { Alert, Button, Card, CardBody, CardTitle, Flex } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Role, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { Ask, FormDialog, type Question } from "../../parts/dialog";
import { Facts } from "../../parts/facts";
import { ChoiceField, TextField } from "../../parts/fields";
import { labelOf } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { Answered } from "../../parts/trouble";
import { UploadField } from "../../parts/upload";
import { listOf, textOf } from "../../parts/words";
import { ROLES } from "./roles";

type Settings = Schemas["DirectorySettings"];

const NEW: Settings = { kind: "active-directory", domain: "", servers: [], bind_user: "", groups: [] };

const store = (settings: Settings, password?: string) =>
  answerOf(client.PUT("/api/v1/directory", { body: { settings, bind_password: password || undefined } }));

const removal: Question = {
  title: "Delete the directory settings?",
  lost: "Directory users are signed out, and their personal tokens and second factors are deleted.",
  act: "Delete",
  done: "Directory settings deleted",
  work: () => answerOf(client.DELETE("/api/v1/directory")),
};

const unmapping = (settings: Settings, group: string): Question => ({
  title: `Remove the role of group ${group}?`,
  lost: "Members who are in no other mapped group lose access.",
  act: "Remove",
  done: `Group ${group} is no longer mapped`,
  work: () => store({ ...settings, groups: settings.groups.filter((known) => known.group !== group) }),
});

export function Directory() {
  const directory = api.useQuery("get", "/api/v1/directory");
  const settings = directory.data?.settings ?? undefined;
  const [open, setOpen] = useState<"settings" | "group" | "test" | Question>();
  const close = () => setOpen(undefined);
  return (
    <Card>
      <CardTitle component="h2">Directory</CardTitle>
      <CardBody>
        <Answered of={directory}>
          {() =>
            settings ? (
              <Summary settings={settings} onAsk={setOpen} />
            ) : (
              <p>Let users sign in with their Active Directory or LDAP accounts.</p>
            )
          }
        </Answered>
        <Flex className="below">
          <Button variant="secondary" isDisabled={!directory.data} onClick={() => setOpen("settings")}>
            Configure directory
          </Button>
          {settings && (
            <>
              <Button variant="secondary" onClick={() => setOpen("group")}>
                Map group
              </Button>
              <Button variant="secondary" onClick={() => setOpen("test")}>
                Test directory
              </Button>
              <Button variant="secondary" isDanger onClick={() => setOpen(removal)}>
                Delete settings
              </Button>
            </>
          )}
        </Flex>
      </CardBody>
      {open === "settings" && <Configure old={settings} onClose={close} />}
      {open === "group" && settings && <MapGroup settings={settings} onClose={close} />}
      {open === "test" && <Test onClose={close} />}
      {typeof open === "object" && <Ask question={open} onClose={close} />}
    </Card>
  );
}

function Summary({ settings, onAsk }: { settings: Settings; onAsk: (question: Question) => void }) {
  return (
    <>
      <Facts
        facts={[
          ["Domain", settings.domain],
          ["Servers", settings.servers.join(", ")],
          ["Service account", settings.bind_user],
        ]}
      />
      <Listing
        label="mapped groups"
        rows={settings.groups}
        keyOf={({ group, id }) => id ?? group}
        columns={[
          { title: "Group", by: ({ group }) => group, cell: ({ group }) => group },
          { title: "Role", by: ({ role }) => role, cell: ({ role }) => labelOf(role) },
        ]}
        actions={({ group }) => [{ title: "Remove", isDanger: true, onClick: () => onAsk(unmapping(settings, group)) }]}
        empty="Map a group to a role to let its members sign in."
      />
    </>
  );
}

function Configure({ old, onClose }: { old?: Settings; onClose: () => void }) {
  const [draft, setDraft] = useState(old ?? NEW);
  const [servers, setServers] = useState(draft.servers.join(", "));
  const [password, setPassword] = useState("");
  const [trust, setTrust] = useState<string>(old?.ca_certificates ? "stored" : old ? "system" : "file");
  const [file, setFile] = useState<File>();
  const text = (key: "domain" | "bind_user" | "base_dn" | "user_attribute" | "user_filter") => ({
    value: draft[key] ?? "",
    onChange: (value: string) => setDraft({ ...draft, [key]: value }),
  });
  const save = async () => {
    const kept = trust === "stored" ? draft.ca_certificates : undefined;
    const ca_certificates = trust === "file" && file ? await textOf(file) : kept;
    return store({ ...draft, servers: listOf(servers), ca_certificates, groups: old?.groups ?? [] }, password);
  };
  const isLdap = draft.kind === "ldap";
  const sources: [string, string][] = [
    ["file", "Upload a CA certificate"],
    ["system", "Use the host's trust store"],
  ];
  if (draft.ca_certificates) sources.unshift(["stored", "Keep the stored CA certificate"]);
  const wrong = !draft.domain || !servers || !draft.bind_user || !(old || password) || (trust === "file" && !file);
  return (
    <FormDialog title="Configure directory" save="Verify and save" wrong={wrong} onSave={save} onClose={onClose}>
      <ChoiceField
        label="Type"
        value={draft.kind}
        onChange={(kind) => setDraft({ ...draft, kind })}
        options={[
          ["active-directory", "Active Directory"],
          ["ldap", "LDAP"],
        ]}
      />
      <TextField label="Domain" {...text("domain")} help="As in user@domain." required />
      <TextField
        label="Servers"
        value={servers}
        onChange={setServers}
        help="Separated by commas. A host name uses LDAPS, and `ldap://HOST` uses StartTLS."
        required
      />
      <TextField
        label="Service account"
        {...text("bind_user")}
        help={`The ${isLdap ? "DN" : "name"} of an account that can read users and groups.`}
        autoComplete="off"
        required
      />
      <TextField
        label="Service account password"
        type="password"
        value={password}
        onChange={setPassword}
        help={old && "Leave empty to keep the password."}
        autoComplete="new-password"
        required={!old}
      />
      <ChoiceField label="Server verification" value={trust} onChange={setTrust} options={sources} />
      {trust === "file" && <UploadField label="CA certificate (PEM)" value={file} onChange={setFile} />}
      <TextField label="Base DN" {...text("base_dn")} help="Leave empty to search the whole domain." />
      <TextField label="User attribute" {...text("user_attribute")} placeholder={isLdap ? "uid" : "sAMAccountName"} />
      <TextField label="User filter" {...text("user_filter")} help="An LDAP filter that users must also match." />
    </FormDialog>
  );
}

function MapGroup({ settings, onClose }: { settings: Settings; onClose: () => void }) {
  const [group, setGroup] = useState("");
  const [role, setRole] = useState<Role>("viewer");
  const save = () => store({ ...settings, groups: [...settings.groups, { group: group.trim(), role }] });
  return (
    <FormDialog title="Map group" save="Save" wrong={!group} onSave={save} onClose={onClose}>
      <TextField
        label="Group"
        value={group}
        onChange={setGroup}
        help="Name, DN or SID. Members of nested groups get the role too."
        required
      />
      <ChoiceField label="Role" value={role} onChange={setRole} options={ROLES} />
    </FormDialog>
  );
}

function Test({ onClose }: { onClose: () => void }) {
  const [user, setUser] = useState("");
  const [result, setResult] = useState<Schemas["DirectoryTested"]>();
  const test = async () => {
    setResult(undefined);
    setResult(await answerOf(client.POST("/api/v1/directory/test", { body: { user: user || undefined } })));
    return false;
  };
  return (
    <FormDialog title="Test directory" save="Test" onSave={test} onClose={onClose}>
      <TextField label="User name" value={user} onChange={setUser} help="Leave empty to test only the servers." />
      {result && (
        <Alert isInline variant="success" title="All servers work">
          {result.role && `The user has the role ${result.role}, through ${result.groups.join(", ")}.`}
        </Alert>
      )}
    </FormDialog>
  );
}
