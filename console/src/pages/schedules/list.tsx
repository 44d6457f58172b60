/** The list of schedules, on the Snapshots and Backups pages. */

import { Button, Label } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Details } from "../../parts/details";
import { Ask, type Question } from "../../parts/dialog";
import { type Column, Listing } from "../../parts/listing";
import { Section } from "../../parts/section";
import { useMay } from "../../parts/session";

import { watch } from "../../parts/tasks";
import { Answered } from "../../parts/trouble";
import { moment } from "../../parts/words";
import { PERIODS, type Schedule, ScheduleForm } from "./form";
import { describeRetention } from "./retention";

type ScheduleView = Schemas["ScheduleView"];
/** Backup schedules include those that verify a repository. */
type Kind = "snapshot" | "backup";

const useSchedules = (kind: Kind) =>
  api.useQuery(
    "get",
    "/api/v1/schedules",
    {},
    {
      refetchInterval: 5000,
      select: (all) => all.filter(({ schedule }) => (schedule.job === "snapshot") === (kind === "snapshot")),
    },
  );

function jobOf({ job, devices = [], repository }: Schedule) {
  if (job === "verify") return `Verify ${repository}`;
  return job === "backup" ? `Back up ${devices.join(", ")} to ${repository}` : `Snapshot of ${devices.join(", ")}`;
}

function statusOf({ task, schedule, problem }: ScheduleView) {
  if (typeof task === "number") return <Label color="blue">Running</Label>;
  if (schedule.paused) return <Label>Paused</Label>;
  return problem ? <Label color="red">Failed</Label> : <Label color="green">Active</Label>;
}

const COLUMNS: Column<ScheduleView>[] = [
  { title: "Name", by: ({ schedule }) => schedule.name, cell: ({ schedule }) => schedule.name },
  {
    title: "Job",
    cell: ({ schedule }) => (
      <div className="details">
        {jobOf(schedule)}
        {schedule.job !== "verify" && <p className="subtle">{`Keep ${describeRetention(schedule.keep) || "all"}`}</p>}
      </div>
    ),
  },
  {
    title: "Frequency",
    cell: ({ schedule, next_run }) => (
      <div>
        {PERIODS[schedule.every]}
        {next_run && <p className="subtle">{`Next: ${moment(next_run)}`}</p>}
      </div>
    ),
  },
  { title: "Last success", cell: ({ last_success }) => (last_success ? moment(last_success) : "Never") },
  {
    title: "Status",
    cell: (view) => (
      <div>
        {statusOf(view)}
        {view.expiry_suspended && <p className="subtle">Expiry suspended</p>}
        <Details lines={[view.problem?.what, view.problem?.next_step]} />
      </div>
    ),
  },
];

export function Schedules({ kind, repositories = [] }: { kind: Kind; repositories?: string[] }) {
  const schedules = useSchedules(kind);
  const operator = useMay("operator");
  const administrator = useMay("administrator");
  const act = useAct();
  const [editing, setEditing] = useState<Schedule>();
  const [question, setQuestion] = useState<Question>();
  const blank: Schedule = {
    name: "",
    job: kind,
    repository: repositories[0],
    every: "day",
    at: "00:00",
    keep: { last: 7 },
  };
  const actions = ({ schedule }: ScheduleView) => {
    const params = { path: { schedule: schedule.name } };
    const start = () => answerOf(client.POST("/api/v1/schedules/{schedule}/run", { params })).then(watch);
    const run = { title: "Run now", onClick: () => void act(`Schedule ${schedule.name} started`, start) };
    if (!administrator) return [run];
    const removal = {
      title: `Delete schedule ${schedule.name}?`,
      lost: `The ${kind}s of the schedule are kept and no longer expire.`,
      act: "Delete",
      done: `Schedule ${schedule.name} deleted`,
      work: () => answerOf(client.DELETE("/api/v1/schedules/{schedule}", { params })),
    };
    return [
      run,
      { title: "Edit", onClick: () => setEditing(schedule) },
      { title: "Delete", isDanger: true, onClick: () => setQuestion(removal) },
    ];
  };
  const create = (
    <Button variant="secondary" onClick={() => setEditing(blank)}>
      Create schedule
    </Button>
  );
  return (
    <Section title="Schedules" actions={administrator && create}>
      <Answered of={schedules}>
        {(schedules) => (
          <Listing
            label="schedules"
            rows={schedules}
            keyOf={({ schedule }) => schedule.name}
            columns={COLUMNS}
            actions={operator ? actions : undefined}
            empty={`A schedule creates ${kind}s at regular times and deletes old ones.`}
          />
        )}
      </Answered>
      {editing && <ScheduleForm initial={editing} repositories={repositories} onClose={() => setEditing(undefined)} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </Section>
  );
}
