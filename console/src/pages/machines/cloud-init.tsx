/** The cloud-init fields of an imported or cloned VM. */

import type { Schemas } from "../../api/client";
import { CheckField, LinesField, TextField } from "../../parts/fields";
import { type Form, useForm } from "../../parts/form";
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

export function CloudInitFields({ form: { values, bind } }: { form: Form<Values> }) {
  const isStatic = values.address.trim() !== "";
  return (
    <>
      <CheckField
        label="Configure with cloud-init"
        help="The guest must have cloud-init installed."
        {...bind("enabled")}
      />
      {values.enabled && (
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
      )}
    </>
  );
}
