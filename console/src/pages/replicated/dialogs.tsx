/** The wizard that creates or changes the replicated storage, and its recovery. */
import { Alert, Button, FormGroup } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { Facts } from "../../parts/facts";
import { CheckField, ChecksField, SelectField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { JobDialog } from "../../parts/job";
import { Answered } from "../../parts/trouble";
import { bytes, sizeOf } from "../../parts/words";

type Plan = Schemas["StoragePlan"];

const describe = ({ name, size, model, serial, contents }: Schemas["SpareDisk"]) =>
  [name, bytes(size), model, `serial number ${serial}`, contents ? `contains ${contents}` : "empty"]
    .filter(Boolean)
    .join(", ");

/** The value has `HOST:SERIAL` for each chosen disk. */
function DiskFields({ value, onChange }: { value: string[]; onChange: (value: string[]) => void }) {
  const toggle = (id: string) => (checked: boolean) =>
    onChange(checked ? [...value, id] : value.filter((other) => other !== id));
  return (
    <Answered of={api.useQuery("get", "/api/v1/storage/candidates", {}, { refetchInterval: false })}>
      {(hosts) =>
        hosts.map(({ host, disks, error }) => (
          <FormGroup key={host} role="group" label={`Disks of ${host}`} fieldId={`disks-${host}`} isStack>
            {disks.map((disk) => (
              <CheckField
                key={disk.name}
                label={describe(disk)}
                value={value.includes(`${host}:${disk.serial}`)}
                onChange={toggle(`${host}:${disk.serial}`)}
              />
            ))}
            {disks.length === 0 && <p className="subtle">{error ?? "No unused disks"}</p>}
          </FormGroup>
        ))
      }
    </Answered>
  );
}

function Review({ plan, onBack }: { plan: Plan; onBack: () => void }) {
  const lines = (texts: string[]) => texts.length > 0 && texts.map((text) => <div key={text}>{text}</div>);
  return (
    <>
      <Facts
        facts={[
          [
            "Erase and add",
            lines(plan.add.flatMap(({ host, disks }) => disks.map((disk) => `${host}: ${describe(disk)}`))),
          ],
          ["Empty and remove", lines(plan.remove)],
          ["Pool", plan.pool],
          ["Copies", plan.copies],
          ["Usable space", bytes(plan.usable)],
          ["Network", plan.network],
        ]}
      />
      {plan.warnings.map((warning) => (
        <Alert key={warning} isInline component="p" variant="warning" title={warning} />
      ))}
      <Button variant="link" isInline onClick={onBack}>
        Back
      </Button>
    </>
  );
}

interface Props {
  title: string;
  create?: boolean /** Whether the user chooses disks. */;
  adds?: boolean;
  remove?: string[];
  onClose: () => void;
}

/** The service checks the choices, and the user then confirms its plan. */
export function Change({ title, create, adds, remove = [], onClose }: Props) {
  const { values, bind } = useForm({
    name: "replicated",
    network: "",
    memory: "5 GiB",
    copies: "",
    add: [] as string[],
    wipe: false,
  });
  const [checked, setChecked] = useState<{ plan: Plan; body: Schemas["StorageChange"] }>();
  const networks = api.useQuery("get", "/api/v1/cluster").data?.networks ?? [];
  const memory = Math.floor((sizeOf(values.memory) ?? 0) / 2 ** 20);
  const check = async () => {
    const settings = { name: values.name, network: values.network || null, disk_memory: memory };
    const body = {
      create: create ? settings : null,
      add: values.add,
      remove,
      copies: Number(values.copies) || null,
      wipe: values.wipe,
    };
    setChecked({ plan: await answerOf(client.POST("/api/v1/storage/plan", { body })), body });
    return false;
  };
  return (
    <JobDialog
      title={title}
      save={checked ? (adds ? "Erase disks and apply" : "Apply") : "Review"}
      wrong={!memory || (adds && values.add.length === 0)}
      onSave={(run) => (checked ? run(client.POST("/api/v1/storage", { body: checked.body })) : check())}
      onClose={onClose}
    >
      {checked ? (
        <Review plan={checked.plan} onBack={() => setChecked(undefined)} />
      ) : (
        <>
          {adds && <DiskFields {...bind("add")} />}
          {adds && <CheckField label="Destroy the data on the chosen disks" {...bind("wipe")} />}
          <SelectField
            label="Copies"
            {...bind("copies")}
            help="Three or more servers always keep three copies."
            options={[
              ["", "Automatic"],
              ["4", "4 on two servers"],
              ["2", "2 on two servers (can lose data)"],
            ]}
          />
          {create && (
            <>
              <TextField label="Pool name" {...bind("name")} required />
              <SelectField
                label="Storage network"
                {...bind("network")}
                options={[["", "Automatic"], ...networks.map(({ subnet }) => [subnet, subnet] as const)]}
              />
              <TextField
                label="Memory for each disk"
                {...bind("memory")}
                help="At least 2 GiB. Each server reserves 3 GiB more."
              />
            </>
          )}
        </>
      )}
    </JobDialog>
  );
}

export function Recover({ storage, onClose }: { storage: Schemas["StorageView"]; onClose: () => void }) {
  const { values, bind } = useForm({ lost: [] as string[], confirm: "" });
  return (
    <JobDialog
      title="Recover from lost hosts"
      save="Give up these hosts"
      wrong={values.lost.length === 0 || values.confirm !== storage.pool}
      onSave={(run) => run(client.POST("/api/v1/storage/recover", { body: values }))}
      onClose={onClose}
    >
      <Alert isInline component="p" variant="danger" title="Data that only these hosts have is lost for good">
        Disks can go back in time, so plan to restore the VMs from backups. If a lost host can be started, do that
        instead. Disconnect outside initiators first.
      </Alert>
      <ChecksField
        label="Hosts and disks that will never return"
        names={storage.hosts.flatMap(({ name, disks }) => [
          name,
          ...disks.filter(({ state }) => state !== "up").map(({ id }) => id),
        ])}
        {...bind("lost")}
      />
      <TextField label={`Type ${storage.pool} to confirm`} {...bind("confirm")} />
    </JobDialog>
  );
}
