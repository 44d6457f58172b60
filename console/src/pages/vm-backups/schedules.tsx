/** Schedules for the snapshots and backups of VMs. */

import { Button, Grid } from "@patternfly/react-core";
import { api, client, type Schemas } from "../../api/client";
import { answerOf, once, useAct } from "../../parts/act";
import { Details } from "../../parts/details";
import { FormDialog, type Question } from "../../parts/dialog";
import { CheckField, ChecksField, SelectField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { useDialog } from "../../parts/job";
import { type Column, Listing } from "../../parts/listing";
import { Section } from "../../parts/section";
import { watch } from "../../parts/tasks";
import { Answered } from "../../parts/trouble";
import { moment } from "../../parts/words";
import { type Cluster, isMachine, useMayAct } from "../cluster/acts";
import { State } from "../cluster/shown";
import { tagWords } from "../machines/inventory";
import { PERIODS, Preview } from "../schedules/form";
import { CountField, describeRetention, type Retention, RetentionFields } from "../schedules/retention";
import { usePolling, usePools } from "../storage/shared";
import { BootTimeout, PROOF } from "./proofs";

type Row = Schemas["VmScheduleView"];
type Schedule = Row["schedule"];

const at = (schedule: string) => ({ params: { path: { schedule } } });
const jobOf = (repository?: string | null) => (repository ? `Back up to ${repository}` : "Take snapshots");

const COLUMNS: Column<Row>[] = [
  { title: "Name", by: ({ schedule }) => schedule.name, cell: ({ schedule }) => schedule.name },
  {
    title: "Job",
    cell: ({ schedule }) => (
      <>
        {jobOf(schedule.repository)}
        {schedule.prove && ", with proof"}
        <p className="subtle">{PERIODS[schedule.every]}</p>
      </>
    ),
  },
  { title: "VMs", cell: ({ schedule }) => schedule.vms?.join(", ") || "All" },
  { title: "Keep", cell: ({ schedule }) => describeRetention(schedule.keep) || "All" },
  {
    title: "Next run",
    cell: ({ next_run, running_on }) =>
      running_on ? `Running on ${running_on}` : next_run ? moment(next_run) : "Paused",
  },
  {
    title: "Last run",
    cell: ({ problem, last_success }) =>
      problem ? (
        <>
          <State state="failed" />
          <Details lines={[problem]} />
        </>
      ) : last_success ? (
        moment(last_success)
      ) : (
        "Never"
      ),
  },
];

const deletion = (name: string): Question => ({
  title: `Delete schedule ${name}?`,
  lost: "Its snapshots and backups are kept.",
  act: "Delete",
  done: `Schedule ${name} deleted`,
  work: () => answerOf(client.DELETE("/api/v1/cluster/vm-schedules/{schedule}", at(name))),
});

export function Schedules({ cluster }: { cluster: Cluster }) {
  const operator = useMayAct("operator");
  const administrator = useMayAct("administrator");
  const act = useAct();
  const { dialog, open, ask, onClose } = useDialog();
  const edit = (schedule?: Schedule) => open(<ScheduleForm cluster={cluster} old={schedule} onClose={onClose} />);
  const run = (name: string) => () =>
    answerOf(client.POST("/api/v1/cluster/vm-schedules/{schedule}/run", at(name))).then(watch);
  const actions = ({ schedule }: Row) => [
    { title: "Run now", onClick: () => void act(`Schedule ${schedule.name} started`, run(schedule.name)) },
    ...(administrator
      ? [
          { title: "Edit", onClick: () => edit(schedule) },
          { title: "Delete", isDanger: true, onClick: () => ask(deletion(schedule.name)) },
        ]
      : []),
  ];
  return (
    <Section
      title="Schedules"
      actions={
        administrator && (
          <Button variant="secondary" onClick={() => edit()}>
            Create schedule
          </Button>
        )
      }
    >
      <Answered of={api.useQuery("get", "/api/v1/cluster/vm-schedules", {}, usePolling())}>
        {(rows) => (
          <Listing
            label="schedules"
            rows={rows}
            keyOf={({ schedule }) => schedule.name}
            columns={COLUMNS}
            actions={operator ? actions : undefined}
            empty="A schedule takes snapshots or backups of VMs, and deletes old ones."
          />
        )}
      </Answered>
      {dialog}
    </Section>
  );
}

function ScheduleForm({ cluster, old, onClose }: { cluster: Cluster; old?: Schedule; onClose: () => void }) {
  const repositories = usePools().data?.flatMap(({ repositories }) => repositories) ?? [];
  const tags = tagWords(api.useQuery("get", "/api/v1/cluster/machines").data ?? []);
  const { values, bind, change } = useForm({
    name: old?.name ?? "",
    repository: (old ? old.repository : repositories[0]) ?? "",
    all: !old?.vms?.length,
    vms: old?.vms ?? [],
    every: String(old?.every ?? "day"),
    at: old?.at ?? "02:00",
    keep: (old ? old.keep : { daily: 7 }) as Retention,
    paused: old?.paused ?? false,
    lock_days: old?.lock_days,
    prove: String(old?.prove ?? ""),
    boot_timeout: old?.boot_timeout ?? undefined,
    delete_when_full: old?.delete_when_full ?? false,
  });
  const { all, name, vms, repository, every, prove, boot_timeout, ...same } = values;
  const body = {
    ...same,
    name: name.trim(),
    vms: all ? [] : vms,
    repository: repository || undefined,
    every: every as Schedule["every"],
    ...(repository && prove && { prove: prove as Schedule["every"], boot_timeout: boot_timeout || undefined }),
    ...(repository && { lock_days: 0, delete_when_full: false }),
  };
  const save = () =>
    old
      ? answerOf(client.PUT("/api/v1/cluster/vm-schedules/{schedule}", { ...at(old.name), body }))
      : once((headers) => client.POST("/api/v1/cluster/vm-schedules", { body, headers }));
  return (
    <FormDialog
      title={old ? `Edit schedule ${old.name}` : "Create schedule"}
      save={old ? "Save" : "Create schedule"}
      wrong={!body.name || !body.at || (!all && !vms.length)}
      onSave={save}
      onClose={onClose}
    >
      {!old && <TextField label="Name" {...bind("name")} required />}
      <SelectField
        label="Job"
        {...bind("repository")}
        options={[...new Set(["", ...repositories, repository])].map((name) => [name, jobOf(name)])}
      />
      <CheckField label="All VMs" help="Every VM with a pool disk, including VMs created later." {...bind("all")} />
      {!all && (
        <ChecksField
          label="VMs"
          {...bind("vms")}
          names={[...tags, ...cluster.roles.filter(isMachine).map(({ name }) => name)]}
        />
      )}
      <Grid hasGutter md={6}>
        <SelectField label="Frequency" {...bind("every")} options={Object.entries(PERIODS)} />
        <TextField
          label="Time"
          type="time"
          {...bind("at")}
          help={every === "hour" ? "Only the minutes are used." : "In the time zone of the cluster's leader."}
        />
      </Grid>
      <div>
        <RetentionFields keep={values.keep} onChange={(keep) => change({ keep })} />
        <p className="subtle below">
          Each run deletes what this schedule created and no rule keeps. Without rules, everything is kept.
        </p>
      </div>
      {old && <Preview key={JSON.stringify(values.keep)} schedule={{ name: old.name, keep: values.keep }} ofVms />}
      {repository && (
        <SelectField
          label="Prove backups"
          {...bind("prove")}
          help={`${PROOF} Old backups then expire only after a proof has passed.`}
          options={[["", "Never"], ...Object.keys(PERIODS).map((period) => [period, `Once each ${period}`] as const)]}
        />
      )}
      {repository && prove && <BootTimeout {...bind("boot_timeout")} />}
      {!repository && (
        <>
          <CountField
            label="Lock for days"
            {...bind("lock_days")}
            help="No user can delete a locked snapshot or its disks."
          />
          <CheckField
            label="Delete the oldest unlocked snapshots when a new one does not fit"
            {...bind("delete_when_full")}
          />
        </>
      )}
      <CheckField label="Paused" {...bind("paused")} />
    </FormDialog>
  );
}
