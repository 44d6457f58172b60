/** The dialog that creates or edits a schedule. */

import { Button, Grid } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf, once } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { CheckField, ChoiceField, SelectField, TextField } from "../../parts/fields";
import { Theirs } from "../../parts/theirs";
import { Trouble } from "../../parts/trouble";
import { DevicesField, useCost } from "../snapshots/devices";
import { CountField, Deletions, RetentionFields } from "./retention";

export type Schedule = Schemas["ScheduleSent"];

export const PERIODS = {
  hour: "Hourly",
  day: "Daily",
  week: "Every Sunday",
  month: "First of the month",
  year: "Every January 1",
};

interface Props {
  /** A new schedule has no name yet. */
  initial: Schedule;
  repositories: string[];
  onClose: () => void;
}

interface FieldProps {
  schedule: Schedule;
  change: (to: Partial<Schedule>) => void;
}

export function ScheduleForm({ initial, repositories, onClose }: Props) {
  const [schedule, setSchedule] = useState(initial);
  const change = (to: Partial<Schedule>) => setSchedule({ ...schedule, ...to });
  const isNew = !initial.name;
  const verifies = schedule.job === "verify";
  const body = { ...schedule, name: schedule.name.trim(), ...(verifies && { devices: [], keep: {} }) };
  const params = { path: { schedule: initial.name } };
  const edit = useEdit<{ schedule: Schedule }, Schedule>({
    was: { schedule: initial },
    of: (view) => view.schedule,
    read: () => client.GET("/api/v1/schedules/{schedule}", { params }),
    save: (headers) => answerOf(client.PUT("/api/v1/schedules/{schedule}", { params, body, headers })),
  });
  return (
    <FormDialog
      title={isNew ? "Create schedule" : `Edit schedule ${initial.name}`}
      save={isNew ? "Create schedule" : "Save"}
      wrong={!body.name || !schedule.at || (!verifies && !schedule.devices?.length)}
      onSave={isNew ? () => once((headers) => client.POST("/api/v1/schedules", { body, headers })) : edit.submit}
      onClose={onClose}
    >
      {isNew && <TextField label="Name" value={schedule.name} onChange={(name) => change({ name })} required />}
      {isNew && schedule.job !== "snapshot" && (
        <BackupFields schedule={schedule} change={change} repositories={repositories} />
      )}
      {!verifies && <DevicesField value={schedule.devices ?? []} onChange={(devices) => change({ devices })} />}
      <Grid hasGutter md={6}>
        <SelectField
          label="Frequency"
          value={schedule.every}
          onChange={(every) => change({ every: every as Schedule["every"] })}
          options={Object.entries(PERIODS)}
        />
        <TextField
          label="Time"
          type="time"
          value={schedule.at ?? ""}
          onChange={(at) => change({ at })}
          help={schedule.every === "hour" ? "Only the minutes are used." : "In the host's time zone."}
        />
      </Grid>
      {!verifies && (
        <div>
          <RetentionFields keep={schedule.keep} onChange={(keep) => change({ keep })} />
          <p className="subtle below">
            Each run deletes what this schedule created and no rule keeps. Without rules, everything is kept.
          </p>
        </div>
      )}
      {!isNew && !verifies && <Preview key={JSON.stringify(schedule.keep)} schedule={schedule} />}
      {schedule.job === "snapshot" && <SnapshotFields schedule={schedule} change={change} />}
      <CheckField label="Paused" value={schedule.paused ?? false} onChange={(paused) => change({ paused })} />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}

function BackupFields({ schedule, change, repositories }: FieldProps & { repositories: string[] }) {
  return (
    <>
      <ChoiceField
        label="Job"
        value={schedule.job ?? "backup"}
        onChange={(job) => change({ job })}
        options={[
          ["backup", "Back up devices"],
          ["verify", "Verify the repository"],
        ]}
      />
      <SelectField
        label="Repository"
        value={schedule.repository ?? ""}
        onChange={(repository) => change({ repository })}
        options={repositories.map((name) => [name, name])}
      />
    </>
  );
}

function SnapshotFields({ schedule, change }: FieldProps) {
  const cost = useCost(schedule.devices ?? []);
  return (
    <>
      {cost.notes}
      <Grid hasGutter md={6}>
        <CountField
          label="Lock for days"
          value={schedule.lock_days}
          onChange={(lock_days) => change({ lock_days })}
          help="No user can delete a locked snapshot or its device."
        />
        <TextField
          label="Script"
          value={schedule.script ?? ""}
          onChange={(script) => change({ script: script.trim() || undefined })}
          help="A file in `snapshot-scripts` in the data directory. It runs before and after each snapshot."
        />
      </Grid>
      <CheckField
        label="Delete the oldest unlocked snapshots when less than 5% of the file system is free"
        value={schedule.delete_when_full ?? false}
        onChange={(delete_when_full) => change({ delete_when_full })}
      />
    </>
  );
}

export function Preview({ schedule, ofVms }: { schedule: Pick<Schedule, "name" | "keep">; ofVms?: boolean }) {
  const { name, keep = {} } = schedule;
  const path = ofVms ? "/api/v1/cluster/vm-schedules/{schedule}/preview" : "/api/v1/schedules/{schedule}/preview";
  const preview = api.useMutation("post", path);
  if (preview.data) return <Deletions expiring={preview.data} />;
  if (preview.error) return <Trouble error={preview.error} />;
  const ask = () => preview.mutate({ params: { path: { schedule: name } }, body: keep });
  return (
    <div>
      <Button variant="secondary" isDisabled={preview.isPending} onClick={ask}>
        Preview deletions
      </Button>
    </div>
  );
}
