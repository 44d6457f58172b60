/** Templates, clones, and the deletion of a VM with its disks. */

import type { IAction } from "@patternfly/react-table";
import { useLocation } from "wouter";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { CheckField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { completed, type Dialogs, JobDialog } from "../../parts/job";
import { type Cluster, machineOf, useMayAct } from "../cluster/acts";
import { diskSize, SIZE_HINT } from "../storage/shared";
import { ChangeCloudInit, CloudInitFields, cloudInitOf, useCloudInit } from "./cloud-init";
import { wrongName } from "./draft";
import { NotesAndTags, Rename } from "./inventory";
import { isSize, memoryText, SizeFields, sizeText } from "./size";

type Role = Schemas["RoleView"];

const disksOf = ({ role }: Role) =>
  Object.values(role.resources).flatMap(({ kind }) => (kind.type === "disk" ? [kind.disk] : []));

/** The pool disks that only this VM uses. */
export function ownDisks({ roles, disks }: Cluster, role: Role) {
  const shared = roles.filter(({ name }) => name !== role.name).flatMap(disksOf);
  return disksOf(role).filter(
    (disk) => !shared.includes(disk) && disks.some(({ name, pool, iso }) => name === disk && pool && !iso),
  );
}

/** Returns a VM's menu: `others`, with the actions for a VM on pool disks around them. */
export function useLifecycle(cluster: Cluster, { open, ask, onClose }: Dialogs) {
  const administrator = useMayAct("administrator");
  const act = useAct();
  const [, go] = useLocation();
  return (role: Role, vm: Schemas["MachineView"] | undefined, given: IAction[]): IAction[] => {
    if (!administrator || !vm) return given;
    const others: IAction[] = [
      ...given.filter(({ isDanger }) => !isDanger),
      { title: "Rename", onClick: () => open(<Rename vm={vm} onClose={onClose} />) },
      { title: "Notes and tags", onClick: () => open(<NotesAndTags vm={vm} onClose={onClose} />) },
      ...given.filter(({ isDanger }) => isDanger),
    ];
    const { name } = role;
    const disks = ownDisks(cluster, role);
    if (!disks.length) return others;
    const params = { path: { role: name } };
    const isDisabled = Boolean(role.node);
    const template = !machineOf(role.role)?.template;
    const kind = template ? "template" : "VM";
    const convert = () =>
      answerOf(client.PUT("/api/v1/cluster/machines/{role}/template", { params, body: { template } }));
    const deletion = {
      title: `Delete ${name} and its disks?`,
      lost: `These disks and their snapshots are permanently deleted: ${disks.join(", ")}. Backups and clones are kept.`,
      act: "Delete",
      done: `${name} deleted`,
      type: name,
      work: () => completed(client.POST("/api/v1/cluster/machines/{role}/destroy", { params })).then(() => go("/")),
    };
    return [
      ...others.filter(({ isDanger }) => !isDanger),
      { title: "Clone", onClick: () => open(<Clone cluster={cluster} vm={vm} onClose={onClose} />) },
      {
        title: "Replace cloud-init",
        isDisabled,
        onClick: () => open(<ChangeCloudInit role={name} onClose={onClose} />),
      },
      { title: `Convert to ${kind}`, isDisabled, onClick: () => void act(`${name} is now a ${kind}`, convert) },
      ...others.filter(({ isDanger }) => isDanger),
      { title: "Delete with disks", isDanger: true, isDisabled, onClick: () => ask(deletion) },
    ];
  };
}

function Clone({ cluster, vm, onClose }: { cluster: Cluster; vm: Schemas["MachineView"]; onClose: () => void }) {
  const { role: source, machine } = vm;
  const {
    values: { disk, ...values },
    bind,
    change,
  } = useForm({
    name: "",
    start: !vm.node,
    disconnected: false,
    processors: String(machine.processors),
    memory: memoryText(machine.memory),
    disk: "",
  });
  const wrongDisk = disk !== "" && !diskSize(disk) && SIZE_HINT;
  const cloudInit = useCloudInit();
  const wrong = wrongName(values.name, cluster);
  const request = {
    params: { path: { role: source } },
    body: {
      ...values,
      ...sizeText(values),
      disk_size: diskSize(disk) || undefined,
      cloud_init: cloudInitOf(cloudInit.values),
    },
  };
  return (
    <JobDialog
      title={`Clone ${source}`}
      about="The clone gets its own disks, UUID and MAC addresses. TPM keys are not copied."
      save="Clone"
      wrong={!values.name || Boolean(wrong || wrongDisk) || !isSize(values)}
      onSave={(run) => run(client.POST("/api/v1/cluster/machines/{role}/clones", request))}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} wrong={wrong} required />
      <SizeFields size={values} change={change} />
      <TextField label="First disk" {...bind("disk")} placeholder="Same size" wrong={wrongDisk} />
      <CheckField
        label="Disconnect the NICs"
        help="The guest may have the same host name and IP address as its original."
        {...bind("disconnected")}
      />
      <CheckField label="Start the clone" {...bind("start")} />
      <CloudInitFields form={cloudInit} />
    </JobDialog>
  );
}
