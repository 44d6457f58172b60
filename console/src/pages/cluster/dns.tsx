/** The cluster's DNS name, and the keys that sign DNS updates. */

import { Button, Flex } from "@patternfly/react-core";
import { useState } from "react";
import { client } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { Facts } from "../../parts/facts";
import { ChoiceField, SelectField, TextField } from "../../parts/fields";
import { Listing } from "../../parts/listing";
import { Theirs } from "../../parts/theirs";
import { UploadField } from "../../parts/upload";
import { type Asked, type Cluster, CORE, useMayAct } from "./acts";
import { type DnsForm, dnsOf, wrongDns } from "./role-form";
import { ResourceState, State } from "./shown";

/** The service refuses a larger keytab. */
const KEYTAB_BYTES_MAX = 4096;

interface FieldsProps {
  keys: string[];
  values: DnsForm;
  onChange: (values: DnsForm) => void;
}

export function DnsFields({ keys, values, onChange }: FieldsProps) {
  const wrong = wrongDns(values);
  const field = (name: keyof DnsForm) => ({
    value: values[name],
    onChange: (value: string) => onChange({ ...values, [name]: value }),
  });
  return (
    <>
      <TextField
        label="DNS name"
        {...field("name")}
        wrong={wrong.name}
        help="Registered by dynamic DNS update. Leave empty for no registration."
      />
      {values.name.trim() && (
        <>
          <TextField
            label="DNS server"
            {...field("server")}
            wrong={values.server !== "" && wrong.server}
            placeholder="10.0.0.2"
            required
          />
          <SelectField
            label="DNS key"
            {...field("key")}
            options={[["", "None: unsigned updates"], ...keys.map((key) => [key, key] as const)]}
            help="Add keys in the DNS section of the Cluster page."
          />
        </>
      )}
    </>
  );
}

export function Dns({ cluster, ask }: { cluster: Cluster; ask: Asked }) {
  const administrator = useMayAct("administrator");
  const [open, setOpen] = useState<"name" | "key">();
  const { dns, keys } = cluster;
  const resource = cluster.roles.find(({ name }) => name === CORE)?.resources.find(({ name }) => name === "dns-name");
  const reached = resource?.reached;
  const state = reached?.state === "running" ? <State state="registered" /> : <ResourceState reached={reached} />;
  const remove = (key: string) =>
    ask({
      title: `Delete DNS key ${key}?`,
      lost: "The key is deleted from the cluster. A key that is in use cannot be deleted.",
      act: "Delete",
      done: `DNS key ${key} deleted`,
      work: () => answerOf(client.DELETE("/api/v1/cluster/keys/{key}", { params: { path: { key } } })),
    });
  return (
    <>
      <Facts
        facts={[
          ["Cluster DNS name", dns?.name ?? "None"],
          ["Server", dns && `${dns.server} (${dns.key ? `key ${dns.key}` : "unsigned"})`],
          ["Registration", dns && state],
        ]}
      />
      {keys.length > 0 && (
        <Listing
          label="DNS keys"
          rows={keys}
          keyOf={(key) => key}
          columns={[{ title: "Key", cell: (key) => key }]}
          actions={(key) => (administrator ? [{ title: "Delete", isDanger: true, onClick: () => remove(key) }] : [])}
          empty="No keys are stored."
        />
      )}
      {administrator && (
        <Flex className="below" gap={{ default: "gapSm" }}>
          <Button variant="secondary" onClick={() => setOpen("name")}>
            Edit DNS name
          </Button>
          <Button variant="secondary" onClick={() => setOpen("key")}>
            Add DNS key
          </Button>
        </Flex>
      )}
      {open === "name" && <EditName cluster={cluster} onClose={() => setOpen(undefined)} />}
      {open === "key" && <AddKey keys={keys} onClose={() => setOpen(undefined)} />}
    </>
  );
}

function EditName({ cluster, onClose }: { cluster: Cluster; onClose: () => void }) {
  const settable = ({ dns }: Cluster) => ({ name: dns?.name ?? "", server: dns?.server ?? "", key: dns?.key ?? "" });
  const [values, setValues] = useState(settable(cluster));
  const dns = dnsOf(values);
  const edit = useEdit({
    was: cluster,
    of: settable,
    read: () => client.GET("/api/v1/cluster"),
    save: (headers) => answerOf(client.PATCH("/api/v1/cluster", { body: { dns, remove_dns: !dns }, headers })),
  });
  return (
    <FormDialog
      title="Edit DNS name"
      about="The name points to the first cluster address. The record of a previous name stays on the DNS server."
      save="Save"
      wrong={Object.values(wrongDns(values)).some(Boolean)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <DnsFields keys={cluster.keys} values={values} onChange={setValues} />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}

async function keytabText(file: Blob): Promise<string> {
  const bytes = await file.slice(0, KEYTAB_BYTES_MAX + 1).arrayBuffer();
  return btoa(String.fromCharCode(...new Uint8Array(bytes)));
}

function AddKey({ keys, onClose }: { keys: string[]; onClose: () => void }) {
  const [type, setType] = useState<"tsig" | "keytab">("tsig");
  const [name, setName] = useState("");
  const [secret, setSecret] = useState("");
  const [principal, setPrincipal] = useState("");
  const [keytab, setKeytab] = useState<File>();
  const key = name.trim();
  const save = async () => {
    const body = type === "keytab" && keytab ? { secret: await keytabText(keytab), principal } : { secret };
    await answerOf(client.PUT("/api/v1/cluster/keys/{key}", { params: { path: { key } }, body }));
  };
  return (
    <FormDialog
      title="Add DNS key"
      about="The key is stored encrypted, and only nodes can read it."
      save={keys.includes(key) ? "Replace key" : "Add key"}
      wrong={!key || (type === "tsig" ? !secret : !keytab || !principal)}
      onSave={save}
      onClose={onClose}
    >
      <ChoiceField
        label="Type"
        value={type}
        onChange={setType}
        options={[
          ["tsig", "TSIG key", "For BIND and similar servers. Use the same key name as on the server."],
          ["keytab", "Kerberos keytab", "For secure Active Directory zones (GSS-TSIG)."],
        ]}
      />
      <TextField label="Name" value={name} onChange={setName} required />
      {type === "tsig" ? (
        <TextField
          label="Secret"
          type="password"
          value={secret}
          onChange={setSecret}
          help="Base64. For an algorithm other than HMAC-SHA256, add a prefix such as `hmac-sha512:`."
          autoComplete="off"
          required
        />
      ) : (
        <>
          <TextField
            label="Principal"
            value={principal}
            onChange={setPrincipal}
            placeholder="sanctum-dns@CORP.EXAMPLE.COM"
            required
          />
          <UploadField label="Keytab file" value={keytab} onChange={setKeytab} />
        </>
      )}
    </FormDialog>
  );
}
