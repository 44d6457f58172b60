/** Backup repositories, the backups in the selected one (`/backups/NAME`), and backup schedules. */

import { Button, Label, Stack } from "@patternfly/react-core";
import { type ReactNode, useState } from "react";
import { Link, useLocation } from "wouter";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { Details } from "../parts/details";
import { Ask, type Question } from "../parts/dialog";
import { type Column, Listing } from "../parts/listing";
import { Section } from "../parts/section";
import { useMay } from "../parts/session";
import { isAbout, type Task } from "../parts/task";
import { Tasks } from "../parts/tasks";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, moment } from "../parts/words";
import { Prune, Repair, Run, Verify } from "./backups/jobs";
import { BackupList } from "./backups/list";
import { RepositoryForm } from "./backups/repository";
import { Schedules } from "./schedules/list";

type Repository = Schemas["RepositoryView"];

const isJob = (task: Task) => isAbout(task, "repository");

const Fault = ({ label, lines }: { label: string; lines: string[] }) => (
  <div>
    <Label color="red">{label}</Label>
    <Details lines={lines} />
  </div>
);

function lastBackup({ devices }: Repository) {
  const failures = devices.flatMap(({ device, last_failure }) => (last_failure ? `${device}: ${last_failure}` : []));
  if (failures.length) return <Fault label="Failed" lines={failures} />;
  const mismatches = devices.filter((status) => status.tracking_mismatch);
  if (mismatches.length)
    return (
      <Fault
        label="Tracking mismatch"
        lines={mismatches.map(({ device }) => `Earlier backups of ${device} may lack changes.`)}
      />
    );
  const times = devices.flatMap(({ last_success }) => (last_success ? Date.parse(last_success) : []));
  return times.length ? moment(Math.max(...times)) : "None from this host";
}

function lastVerification({ verification, damage, mismatch }: Repository) {
  if (mismatch) return <Fault label="Backups missing" lines={[mismatch]} />;
  if (verification?.error) return <Fault label="Failed" lines={[verification.error]} />;
  if (damage) return <Fault label="Damaged" lines={[damage]} />;
  return verification ? moment(verification.time) : "Never";
}

const COLUMNS: Column<Repository>[] = [
  {
    title: "Name",
    by: ({ settings }) => settings.name,
    cell: ({ settings: { name } }) => <Link href={`/${encodeURIComponent(name)}`}>{name}</Link>,
  },
  { title: "Location", cell: ({ settings }) => <span className="exact">{settings.location}</span> },
  { title: "Last backup", cell: lastBackup },
  { title: "Last verified", cell: lastVerification },
  {
    title: "Free space",
    cell: ({ space, unavailable }) =>
      unavailable ? <Fault label="Not accessible" lines={[unavailable]} /> : space && bytes(space.free),
  },
];

const removal = (repository: string): Question => ({
  title: `Remove repository ${repository}?`,
  lost: "The backups are kept, but this host forgets the repository password. Without your own copy of the password, they cannot be restored. If a pool grants the repository, its VM backups stop.",
  act: "Remove",
  done: `Repository ${repository} removed`,
  type: repository,
  work: () => answerOf(client.DELETE("/api/v1/repositories/{repository}", { params: { path: { repository } } })),
});

export default function Backups() {
  const repositories = api.useQuery("get", "/api/v1/repositories", {}, { refetchInterval: 5000 });
  const names = repositories.data?.map(({ settings }) => settings.name) ?? [];
  const [location] = useLocation();
  const selected = names.find((name) => `/${name}` === location) ?? names[0];
  const operator = useMay("operator");
  const administrator = useMay("administrator");
  const [dialog, setDialog] = useState<ReactNode>();
  const onClose = () => setDialog(undefined);
  const run = (repository: string) => setDialog(<Run repository={repository} repositories={names} onClose={onClose} />);
  const actions = ({ settings }: Repository) => {
    const props = { repository: settings.name, onClose };
    const verify = { title: "Verify", onClick: () => setDialog(<Verify {...props} />) };
    if (!administrator) return [verify];
    return [
      verify,
      { title: "Prune", onClick: () => setDialog(<Prune {...props} />) },
      { title: "Repair", onClick: () => setDialog(<Repair {...props} />) },
      { title: "Edit", onClick: () => setDialog(<RepositoryForm settings={settings} onClose={onClose} />) },
      {
        title: "Remove",
        isDanger: true,
        onClick: () => setDialog(<Ask question={removal(settings.name)} onClose={onClose} />),
      },
    ];
  };
  const add = (
    <Button variant="secondary" onClick={() => setDialog(<RepositoryForm onClose={onClose} />)}>
      Add repository
    </Button>
  );
  const isNode = Boolean(api.useQuery("get", "/api/v1/host").data?.cluster);
  return (
    <View
      title="Backups"
      about="Backups of devices are incremental, deduplicated and encrypted."
      actions={operator && selected && <Button onClick={() => run(selected)}>Run backup</Button>}
    >
      <Stack hasGutter>
        <Tasks filter={isJob} />
        <Section title="Repositories" actions={administrator && add}>
          <Answered of={repositories}>
            {(repositories) => (
              <Listing
                label="repositories"
                rows={repositories}
                keyOf={({ settings }) => settings.name}
                columns={COLUMNS}
                actions={operator ? actions : undefined}
                empty={
                  <>
                    Add a new repository for backups, or an existing repository to restore from.
                    {isNode && (
                      <>
                        {" "}
                        The backups of VMs are stored by their SAN; see <a href="#/vm-backups">VM backups</a>.
                      </>
                    )}
                  </>
                }
              />
            )}
          </Answered>
        </Section>
        {selected && <BackupList key={selected} repository={selected} isJob={isJob} />}
        {selected && <Schedules kind="backup" repositories={names} />}
      </Stack>
      {dialog}
    </View>
  );
}
