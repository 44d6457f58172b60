/** Templates, clones, and the deletion of a VM with its disks. */

import type { IAction } from "@patternfly/react-table";
import { useLocation } from "wouter";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { CheckField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { completed, type Dialogs, JobDialog } from "../../parts/job";
import { type Cluster, machineOf, useMayAct } from "../cluster/acts";
import { ChangeCloudInit, CloudInitFields, cloudInitOf, useCloudInit } from "./cloud-init";
import { wrongName } from "./draft";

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
  return (role: Role, others: IAction[]): IAction[] => {
    const { name } = role;
    const disks = ownDisks(cluster, role);
    if (!administrator || !disks.length) return others;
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
      { title: "Clone", isDisabled, onClick: () => open(<Clone cluster={cluster} source={name} onClose={onClose} />) },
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

function Clone({ cluster, source, onClose }: { cluster: Cluster; source: string; onClose: () => void }) {
  const { values, bind } = useForm({ name: "", start: true });
  const cloudInit = useCloudInit();
  const wrong = wrongName(values.name, cluster);
  const request = {
    params: { path: { role: source } },
    body: { ...values, cloud_init: cloudInitOf(cloudInit.values) },
  };
  return (
    <JobDialog
      title={`Clone ${source}`}
      about="The clone gets its own disks, UUID and MAC addresses. TPM keys are not copied."
      save="Clone"
      wrong={!values.name || Boolean(wrong)}
      onSave={(run) => run(client.POST("/api/v1/cluster/machines/{role}/clones", request))}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} wrong={wrong} required />
      <CheckField label="Start the clone" {...bind("start")} />
      <CloudInitFields form={cloudInit} />
    </JobDialog>
  );
}
