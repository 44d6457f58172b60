/** The backups in one repository. */

import { Button } from "@patternfly/react-core";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { api, client } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Ask, type Question } from "../../parts/dialog";
import { FileBrowser } from "../../parts/files";
import { type Column, Listing } from "../../parts/listing";
import { save } from "../../parts/save";
import { Section } from "../../parts/section";
import { useMay } from "../../parts/session";
import type { Task } from "../../parts/task";
import { Answered, Trouble } from "../../parts/trouble";
import { bytes, moment } from "../../parts/words";
import { type Backup, deleteBackups, Restore, shortId } from "./jobs";

const COLUMNS: Column<Backup>[] = [
  { title: "ID", cell: (backup) => <code>{shortId(backup)}</code> },
  { title: "Device", by: ({ device }) => device, cell: ({ device }) => <span className="details">{device}</span> },
  { title: "Host", by: ({ host }) => host, cell: ({ host }) => host },
  { title: "Created", by: ({ created }) => Date.parse(created), cell: ({ created }) => moment(created) },
  { title: "Size", by: ({ size }) => size, cell: ({ size }) => bytes(size) },
  { title: "Added", cell: ({ stored_bytes }) => bytes(stored_bytes) },
  { title: "Schedule", cell: ({ schedule }) => schedule },
  { title: "Notes", cell: ({ damaged, held }) => (damaged ? "Damaged" : held && "Held") },
];

const removal = (backup: Backup): Question => ({
  title: `Delete backup ${shortId(backup)}?`,
  lost: `The backup of ${backup.device} from ${moment(backup.created)} is permanently deleted. Other backups stay complete.`,
  act: "Delete",
  done: `Deletion of backup ${shortId(backup)} started`,
  type: backup.device,
  work: () => deleteBackups(backup.repository, [backup]),
});

export function BackupList({ repository, isJob }: { repository: string; isJob: (task: Task) => boolean }) {
  const tasks = api.useQuery("get", "/api/v1/tasks");
  const ended = tasks.data?.filter((task) => task.state !== "running" && isJob(task)).map(({ id }) => id);
  // Each request opens the repository, so the list is read again only after a job, not after every event.
  const backups = useQuery({
    queryKey: ["backups", repository, ended],
    queryFn: ({ signal }) =>
      answerOf(client.GET("/api/v1/repositories/{repository}/backups", { params: { path: { repository } }, signal })),
    enabled: tasks.isFetched,
    staleTime: "static",
    gcTime: 0,
    placeholderData: keepPreviousData,
  });
  const operator = useMay("operator");
  const administrator = useMay("administrator");
  const [restoring, setRestoring] = useState<Backup>();
  const [browsing, setBrowsing] = useState<Backup>();
  const [question, setQuestion] = useState<Question>();
  const act = useAct();
  const download = ({ id: backup, device }: Backup) =>
    act("Configuration backup downloaded", async () => {
      const at = { params: { path: { repository, backup } } };
      save(
        `${device.replace(":", "-")}.backup`,
        await answerOf(client.GET("/api/v1/repositories/{repository}/configurations/{backup}", at)),
      );
    });
  const actions = (backup: Backup) => [
    backup.schedule === "site:configuration"
      ? { title: "Download", isDisabled: !administrator, onClick: () => void download(backup) }
      : { title: "Restore", onClick: () => setRestoring(backup) },
    ...(administrator && backup.schedule !== "site:configuration"
      ? [{ title: "Restore files", onClick: () => setBrowsing(backup) }]
      : []),
    ...(administrator ? [{ title: "Delete", isDanger: true, onClick: () => setQuestion(removal(backup)) }] : []),
  ];
  const refresh = (
    <Button variant="secondary" isDisabled={backups.isFetching} onClick={() => void backups.refetch()}>
      Refresh
    </Button>
  );
  return (
    <Section title={`Backups in ${repository}`} actions={refresh}>
      {backups.isRefetchError && <Trouble error={backups.error} />}
      <Answered of={backups}>
        {(backups) => (
          <Listing
            label="backups"
            rows={[...backups].reverse()}
            keyOf={({ id }) => id}
            columns={COLUMNS}
            actions={operator ? actions : undefined}
            empty="Run a backup, or create a schedule."
          />
        )}
      </Answered>
      {restoring && <Restore repository={repository} backup={restoring} onClose={() => setRestoring(undefined)} />}
      {browsing && (
        <FileBrowser
          source={{ device: browsing.device, backup: browsing.id, repository }}
          onClose={() => setBrowsing(undefined)}
        />
      )}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </Section>
  );
}
