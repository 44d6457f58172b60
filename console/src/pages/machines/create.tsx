/** The wizard that creates a VM, or configures an imported one. */

import { Alert, Form, List, ListItem, Stack, Title, Wizard, WizardStep } from "@patternfly/react-core";
import { useQueryClient } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { Link, useLocation } from "wouter";
import { client, type Schemas } from "../../api/client";
import { once } from "../../parts/act";
import { withCode } from "../../parts/code";
import { useClose } from "../../parts/dialog";
import { Facts } from "../../parts/facts";
import { CheckField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { type Job, useJob } from "../../parts/job";
import { labelOf, yesNo } from "../../parts/labels";
import { useReview } from "../../parts/review";
import { Rows } from "../../parts/rows";
import { Answered, Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";
import { bytes } from "../../parts/words";
import type { Cluster } from "../cluster/acts";
import { isPlace, PlaceFields, placeOf, textOf } from "../cluster/places";
import { usePool, usePools } from "../storage/shared";
import { CloudInitFields, cloudInitOf, useCloudInit } from "./cloud-init";
import { draftOf, type NewVm, requestOf, SYSTEMS, wrongName } from "./draft";
import { isNic, NicFields, newNic } from "./nic";
import { isSize, memoryText } from "./size";
import { areDisksValid, Disks, General } from "./steps";

export function Create({ cluster }: { cluster: Cluster }) {
  const create = (body: NewVm, run: Job["run"]) =>
    body.pool
      ? run(client.POST("/api/v1/cluster/vm-creations", { body }))
      : once((headers) => client.POST("/api/v1/cluster/machines", { body: body.machine, headers }));
  return (
    <View title="Create virtual machine" about={<Link href="/">Virtual machines</Link>}>
      <Answered of={usePools()}>{() => <VmWizard cluster={cluster} onFinish={create} />}</Answered>
    </View>
  );
}

interface Props {
  cluster: Cluster;
  plan?: Schemas["ImportPlan"];
  onFinish: (vm: NewVm, run: Job["run"]) => Promise<unknown>;
}

const step = (title: string, valid: boolean, fields: ReactNode) => (
  <WizardStep key={title} id={title} name={title} footer={{ isNextDisabled: !valid }}>
    <Title headingLevel="h2">{title}</Title>
    <Form onSubmit={(event) => event.preventDefault()}>{fields}</Form>
  </WizardStep>
);

const NO_NIC = (
  <Alert isInline variant="warning" title="This VM has no NIC. It is accessible only through its consoles." />
);

/** The cluster's pools must have been loaded. */
export function VmWizard({ cluster, plan, onFinish }: Props) {
  const [, go] = useLocation();
  const queries = useQueryClient();
  const form = useForm(draftOf(usePool("") ?? "", plan?.vm, plan?.networks));
  const place = useForm(placeOf());
  const cloudInit = useCloudInit();
  const job = useJob();
  const { values, change, bind } = form;
  const vm = { ...requestOf(values, plan?.vm), cloud_init: cloudInitOf(cloudInit.values) };
  vm.machine.role = textOf(place.values);
  const showVm = useClose(() => go(`/${encodeURIComponent(values.name)}`));
  const review = useReview(plan ? "Import VM" : "Create VM", async () => {
    await onFinish(vm, job.run);
    await queries.invalidateQueries({ queryKey: ["get", "/api/v1/cluster"] });
    showVm();
  });
  const imported = plan?.disks.map(({ name, format, size }) => `${name} (${format}, ${bytes(size)})`) ?? [];
  return (
    <Wizard isVisitRequired onStepChange={review.reset} className="steps" navAriaLabel="Steps" onClose={() => go("/")}>
      {step(
        "General",
        values.name !== "" && !wrongName(values.name, cluster) && isSize(values),
        <>
          {plan && <Report plan={plan} />}
          <General cluster={cluster} form={form} />
          {plan && <CloudInitFields form={cloudInit} />}
        </>,
      )}
      {step(
        "Disks",
        areDisksValid(values, Boolean(plan)),
        <>
          {plan && <Facts columns="1Col" facts={[["Imported disks", imported.join(", ")]]} />}
          <Disks cluster={cluster} form={form} imports={Boolean(plan)} />
        </>,
      )}
      {step(
        "Network",
        values.nics.every(isNic),
        <>
          {!values.nics.length && NO_NIC}
          <Rows
            one="NIC"
            rows={values.nics}
            onChange={(nics) => change({ nics })}
            fresh={newNic(cluster)}
            fields={(nic, change) => <NicFields cluster={cluster} nic={nic} change={change} />}
          />
        </>,
      )}
      {step("Placement", isPlace(place.values, cluster), <PlaceFields cluster={cluster} {...place} />)}
      <WizardStep id="review" name="Review" footer={review.footer}>
        <Stack hasGutter>
          <Title headingLevel="h2">Review</Title>
          <Summary vm={vm} imported={imported} />
          {!values.nics.length && NO_NIC}
          <CheckField label="Start the VM" {...bind("start")} />
          {job.progress}
          {review.error !== undefined && <Trouble error={review.error} />}
        </Stack>
      </WizardStep>
    </Wizard>
  );
}

function Report({ plan: { report } }: { plan: Schemas["ImportPlan"] }) {
  const parts = [
    ["Kept from the source", "success", report?.kept],
    ["Proposed changes", "info", report?.changed],
    ["Not imported", "warning", report?.dropped],
  ] as const;
  return parts.map(
    ([title, variant, lines = []]) =>
      lines.length > 0 && (
        <Alert key={title} isInline component="h3" isExpandable={variant === "success"} variant={variant} title={title}>
          <List>
            {[...new Set(lines)].map((line) => (
              <ListItem key={line}>{withCode(line)}</ListItem>
            ))}
          </List>
        </Alert>
      ),
  );
}

function Summary({ vm, imported }: { vm: NewVm; imported: string[] }) {
  const { machine } = vm;
  const created = vm.new_disks?.map((size) => `${bytes(size)} (new)`) ?? [];
  return (
    <Facts
      facts={[
        ["Name", machine.name],
        ["Operating system", vm.pool && vm.os && SYSTEMS[vm.os]],
        ["vCPUs", machine.processors],
        ["Memory", memoryText(machine.memory ?? 0)],
        ["Firmware", vm.secure_boot ? "UEFI with Secure Boot" : machine.firmware?.toUpperCase()],
        ["TPM", vm.tpm && "2.0"],
        ["Disks", [...imported, ...(machine.disks ?? []), ...created].join(", ")],
        ["Disk bus", machine.bus && labelOf(machine.bus)],
        ["Pool", vm.pool],
        ["CD-ROM drives", machine.optical?.join(", ")],
        ["State disk", machine.memory_on],
        [
          "NICs",
          machine.cards?.map(({ bridge, vlan }) => (vlan ? `${bridge} (VLAN ${vlan})` : bridge)).join(", ") || "None",
        ],
        ["Graphical console", yesNo(machine.screen)],
        ["cloud-init", vm.cloud_init && "Yes"],
        ["Start after", machine.role?.after?.join(", ")],
      ]}
    />
  );
}
