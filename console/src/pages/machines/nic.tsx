/** The fields of a NIC. */

import type { Schemas } from "../../api/client";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { binder, optionsOf } from "../../parts/form";
import type { Cluster } from "../cluster/acts";

export const bridgesOf = ({ nodes }: Cluster) =>
  [...new Set(nodes.flatMap(({ machines }) => machines?.bridges ?? []))].sort();

/** `network` is the name of an imported NIC's network in the source. */
export const nicOf = ({ bridge, vlan, model, address, disconnected }: Schemas["NewCard"], network = "") => ({
  network,
  disconnected: disconnected ?? false,
  bridge,
  vlan: String(vlan ?? ""),
  model: String(model ?? ""),
  address: address ?? "",
});

export type Nic = ReturnType<typeof nicOf>;

export const newNic = (cluster: Cluster) => nicOf({ bridge: bridgesOf(cluster)[0] ?? "" });

export const cardOf = ({ bridge, vlan, model, address, disconnected }: Nic): Schemas["NewCard"] => ({
  disconnected: disconnected || undefined,
  bridge,
  vlan: Number(vlan) || undefined,
  model: (model || undefined) as Schemas["NewCard"]["model"],
  // Hyper-V shows MAC addresses with hyphens or without separators.
  address: address
    .toLowerCase()
    .match(/[\da-f]{2}/g)
    ?.join(":"),
});

const errorsOf = ({ vlan, address }: Nic) => ({
  vlan:
    vlan.trim() !== "" && !(/^[1-9]\d*$/.test(vlan.trim()) && Number(vlan) <= 4094) && "Enter a number from 1 to 4094.",
  address: !/^(([\da-f]{2}[:.-]?){6})?$/i.test(address.trim()) && "Enter a MAC address, such as 52:54:00:12:34:56.",
});

export const isNic = (nic: Nic) => nic.bridge !== "" && !Object.values(errorsOf(nic)).some(Boolean);

export const MODELS: [string, string][] = [
  ["virtio", "VirtIO (fastest; Windows needs drivers)"],
  ["e1000e", "Intel e1000e (most compatible)"],
  ["e1000", "Intel e1000 (for old guests)"],
  ["vmxnet3", "VMware vmxnet3"],
];

interface Props {
  cluster: Cluster;
  nic: Nic;
  change: (to: Partial<Nic>) => void;
  /** An existing NIC keeps its model and MAC address. */
  exists?: boolean;
}

export function NicFields({ cluster, nic, change, exists }: Props) {
  const [bind, errors] = [binder(nic, change), errorsOf(nic)];
  const bridges = [...new Set([...bridgesOf(cluster), nic.bridge])].filter(Boolean);
  const lacking = cluster.nodes.filter(
    ({ machines }) => nic.bridge && machines && !machines.bridges.includes(nic.bridge),
  );
  return (
    <>
      {nic.network && <p>Network in the source: {nic.network}</p>}
      <SelectField
        label="Bridge"
        {...bind("bridge")}
        options={[["", "Select a bridge"], ...optionsOf(bridges)]}
        wrong={!bridges.length && "No bridges were found. Create a bridge with the same name on every node."}
        help={
          lacking.length > 0 &&
          `The VM cannot run on nodes that lack this bridge: ${lacking.map(({ name }) => name).join(", ")}.`
        }
      />
      <TextField label="VLAN tag" {...bind("vlan")} placeholder="None" wrong={errors.vlan} />
      <CheckField label="Disconnected" help="The guest sees an unplugged cable." {...bind("disconnected")} />
      {!exists && (
        <>
          <SelectField label="Model" {...bind("model")} options={[["", "Default"], ...MODELS]} />
          <TextField label="MAC address" {...bind("address")} placeholder="Generated" wrong={errors.address} />
        </>
      )}
    </>
  );
}
