/** The dialog for each change of a host's network. */

import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, ChecksField, SelectField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";

type Link = Schemas["Link"];
export type Action = Schemas["LinkChange"]["action"];

export const TITLES: Record<Action, string> = {
  bridge: "Create bridge",
  bond: "Create bond",
  vlan: "Create VLAN",
  mtu: "Set MTU",
  address: "Set address",
  remove: "Remove interface",
};

const MOVES =
  "Addresses move with this change, so the host is unreachable for a moment, and roles with an address there restart. ";
const CONFIRM = "The change is undone unless you confirm it within 60 seconds.";

interface Props {
  action: Action;
  links: Link[];
  /** The interface to change. */
  link?: Link;
  onClose: () => void;
}

export function ChangeDialog({ action, links, link, onClose }: Props) {
  const free = links.filter(({ master, kind }) => !master && (action === "vlan" || kind !== "bridge"));
  const prefix = action === "bridge" ? "br" : "bond";
  const unused = links.map((_, number) => `${prefix}${number}`).find((name) => links.every((one) => one.name !== name));
  const { values, bind } = useForm({
    name: link?.name ?? (action === "vlan" ? "" : (unused ?? "")),
    lower: (free.find(({ addresses }) => addresses.length) ?? free[0])?.name ?? "",
    members: [] as string[],
    lacp: false,
    number: String(link?.mtu ?? ""),
    address: "",
  });
  const { lower, members, lacp, address } = values;
  const number = Number(values.number);
  const name = values.name.trim() || (action === "vlan" ? `vlan${number}` : "");
  const bodies: Record<Action, Schemas["LinkChange"] | false> = {
    bridge: lower !== "" && { action: "bridge", name, port: lower },
    bond: members.length > 1 && { action: "bond", name, members, lacp },
    vlan: Number.isInteger(number) && number > 0 && { action: "vlan", name, parent: lower, id: number },
    mtu: Number.isInteger(number) && number > 0 && { action: "mtu", name, mtu: number },
    address: address.trim() !== "" && { action: "address", name, address },
    remove: { action: "remove", name },
  };
  const body = bodies[action];
  const options = free.map((one) => [one.name, [one.name, ...one.addresses].join(" ")] as const);
  return (
    <FormDialog
      title={link ? `${TITLES[action]}: ${link.name}` : TITLES[action]}
      about={(["bridge", "bond", "remove"].includes(action) ? MOVES : "") + CONFIRM}
      save={TITLES[action]}
      wrong={!body || !name}
      onSave={async () => body && answerOf(client.POST("/api/v1/host/network/changes", { body }))}
      onClose={onClose}
    >
      {!link && <TextField label="Name" {...bind("name")} placeholder={action === "vlan" ? name : undefined} />}
      {action === "bridge" && <SelectField label="Port" {...bind("lower")} options={options} />}
      {action === "vlan" && <SelectField label="Parent" {...bind("lower")} options={options} />}
      {action === "vlan" && <TextField label="VLAN ID" type="number" {...bind("number")} required />}
      {action === "bond" && (
        <>
          <ChecksField
            label="Members"
            names={free.flatMap(({ name, kind }) => (["bond", "vlan"].includes(kind) ? [] : name))}
            {...bind("members")}
          />
          <CheckField
            label="Use LACP"
            help="The switch must match. Without LACP, one member is active."
            {...bind("lacp")}
          />
        </>
      )}
      {action === "mtu" && (
        <TextField
          label="MTU"
          type="number"
          {...bind("number")}
          help="The switch and all hosts of the network must match."
          required
        />
      )}
      {action === "address" && <TextField label="Address" {...bind("address")} placeholder="10.0.2.11/24" required />}
    </FormDialog>
  );
}
