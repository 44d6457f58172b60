/** Changes what a virtual machine has. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { CheckField, SelectField } from "../../parts/fields";
import { Theirs } from "../../parts/theirs";
import { type Cluster, machineOf } from "../cluster/acts";
import { isSize, memoryText, SizeFields, sizeText } from "./size";

type RoleText = Schemas["RoleText"];

/** The same role, whose machine has something else. */
const withMachine = (role: RoleText, to: Partial<Schemas["VirtualMachine"]>): RoleText => ({
  ...role,
  resources: Object.fromEntries(
    Object.entries(role.resources).map(([name, resource]) => {
      const { kind } = resource;
      if (kind.type !== "machine") return [name, resource];
      return [name, { ...resource, kind: { ...kind, machine: { ...kind.machine, ...to } } }];
    }),
  ),
});

/** The choices for the boot order, including a longer one from the command line. */
function bootOptions(machine?: Schemas["VirtualMachine"]) {
  const options = new Map([["", "Default (disks, then CD-ROM drives)"]]);
  for (const { bus, number } of machine?.drives ?? []) {
    if (bus === "optical") options.set(`cdrom${number}`, `CD-ROM drive ${number}`);
    else options.set(`disk${number}`, `Disk ${number}`);
  }
  for (const number of machine?.["empty-cdroms"] ?? []) options.set(`cdrom${number}`, `CD-ROM drive ${number}`);
  for (const { number } of machine?.cards ?? []) options.set(`nic${number}`, `Network (NIC ${number})`);
  const current = machine?.boot?.join(",") ?? "";
  return [...options.set(current, options.get(current) ?? current)];
}

interface Props {
  cluster: Cluster;
  name: string;
  onClose: () => void;
}

export function Change({ cluster, name, onClose }: Props) {
  const roleIn = ({ roles }: Cluster) => roles.find((role) => role.name === name)?.role;
  const settable = (cluster: Cluster) => {
    const machine = machineOf(roleIn(cluster));
    return {
      processors: String(machine?.processors ?? 1),
      memory: memoryText(machine?.memory ?? 0),
      screen: machine?.screen ?? false,
      boot: machine?.boot?.join(",") ?? "",
    };
  };
  const [values, setValues] = useState(settable(cluster));
  const change = (to: Partial<typeof values>) => setValues({ ...values, ...to });
  const edit = useEdit({
    was: cluster,
    of: settable,
    read: () => client.GET("/api/v1/cluster"),
    save: (headers, now) => {
      const was = roleIn(now);
      if (!was) throw { code: "not-found", what: `VM ${name} no longer exists`, next_step: "Close this dialog." };
      const body = withMachine(was, {
        ...sizeText(values),
        screen: values.screen,
        boot: values.boot ? values.boot.split(",") : undefined,
      });
      return answerOf(client.PUT("/api/v1/cluster/roles/{role}", { params: { path: { role: name } }, body, headers }));
    },
  });
  return (
    <FormDialog
      title={`Edit VM ${name}`}
      about="Changes take effect when the VM is restarted."
      save="Save"
      wrong={!isSize(values)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <SizeFields size={values} change={change} />
      <CheckField label="Graphical console" value={values.screen} onChange={(screen) => change({ screen })} />
      <SelectField
        label="Boot first from"
        value={values.boot}
        onChange={(boot) => change({ boot })}
        options={bootOptions(machineOf(roleIn(cluster)))}
      />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}
