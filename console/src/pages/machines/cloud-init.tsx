/** The cloud-init configuration of a VM. */

import { client, type Schemas } from "../../api/client";
import { CheckField, LinesField, TextField } from "../../parts/fields";
import { type Form, useForm } from "../../parts/form";
import { JobDialog } from "../../parts/job";
import { isNetwork, listOf } from "../../parts/words";

const INITIAL = { enabled: false, hostname: "", keys: "", address: "", gateway: "", dns: "", userData: "" };
type Values = typeof INITIAL;

export const useCloudInit = () => useForm(INITIAL);

const optional = (text: string) => text.trim() || undefined;

export function cloudInitOf({
  enabled,
  hostname,
  keys,
  address,
  gateway,
  dns,
  userData,
}: Values): Schemas["NewVmClone"]["cloud_init"] {
  if (!enabled) return undefined;
  return {
    hostname: optional(hostname),
    ssh_keys: keys.trim() ? [keys] : [],
    ...(optional(address) && { address: address.trim(), gateway: optional(gateway), dns: listOf(dns) }),
    ...(optional(userData) && { user_data: userData }),
  };
}

export function ChangeCloudInit({ role, onClose }: { role: string; onClose: () => void }) {
  const form = useCloudInit();
  const request = { params: { path: { role } }, body: cloudInitOf({ ...form.values, enabled: true }) ?? {} };
  return (
    <JobDialog
      title={`Replace the cloud-init configuration of ${role}`}
      about="Enter the whole configuration. At its next start, the guest runs cloud-init as a new instance, which usually creates new SSH host keys."
      save="Replace"
      onSave={(run) => run(client.PUT("/api/v1/cluster/machines/{role}/cloud-init", request))}
      onClose={onClose}
    >
      <Settings form={form} />
    </JobDialog>
  );
}

export function CloudInitFields({ form }: { form: Form<Values> }) {
  return (
    <>
      <CheckField
        label="Configure with cloud-init"
        help="The guest must have cloud-init installed."
        {...form.bind("enabled")}
      />
      {form.values.enabled && <Settings form={form} />}
    </>
  );
}

function Settings({ form: { values, bind } }: { form: Form<Values> }) {
  const isStatic = values.address.trim() !== "";
  return (
    <>
      <TextField label="Host name" {...bind("hostname")} placeholder="The VM's name" />
      <LinesField
        label="SSH public keys"
        {...bind("keys")}
        help="One key on each line, for the image's default user."
      />
      <TextField
        label="IP address"
        {...bind("address")}
        placeholder="DHCP"
        wrong={isStatic && !isNetwork(values.address) && "Include the prefix length, such as 10.0.1.50/24."}
      />
      {isStatic && <TextField label="Gateway" {...bind("gateway")} />}
      {isStatic && <TextField label="DNS servers" {...bind("dns")} />}
      <LinesField label="User data" {...bind("userData")} help="A `#cloud-config` document or a script." />
    </>
  );
}
