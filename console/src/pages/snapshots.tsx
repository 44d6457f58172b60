/** The snapshots of all devices, and their schedules. */

import { Button, Label, Stack } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { type ReactNode, useState } from "react";
import { api, client } from "../api/client";
import { answerOf } from "../parts/act";
import { Details } from "../parts/details";
import { Ask, type Question } from "../parts/dialog";
import { FileBrowser } from "../parts/files";
import { labelOf } from "../parts/labels";
import { type Column, Listing } from "../parts/listing";
import { Section } from "../parts/section";
import { useMay } from "../parts/session";
import { isAbout } from "../parts/task";
import { Tasks } from "../parts/tasks";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, moment, some } from "../parts/words";
import { Schedules } from "./schedules/list";
import { Clone, Create, Lock, paramsOf, Rollback, type Snapshot } from "./snapshots/dialogs";

const COLORS = { complete: "green", filling: "blue", deleting: "grey", failed: "red", lost: "red" } as const;

const isLocked = ({ locked_until }: Snapshot) => Date.parse(locked_until ?? "") > Date.now();

const COLUMNS: Column<Snapshot>[] = [
  {
    title: "Name",
    by: ({ name }) => name,
    cell: ({ name, schedule, vm }) => (
      <div className="details">
        {name}
        {schedule && <p className="subtle">{`Schedule ${schedule}`}</p>}
        {vm && <p className="subtle">{`VM ${vm}`}</p>}
      </div>
    ),
  },
  {
    title: "Device",
    by: ({ device }) => device,
    cell: ({ device, group }) => (
      <div className="details">
        {device}
        {group.length > 1 && <p className="subtle">{`Group of ${group.length}`}</p>}
      </div>
    ),
  },
  {
    title: "Created",
    by: ({ created }) => Date.parse(created),
    cell: ({ created, consistency }) => (
      <div className="whole">
        {moment(created)}
        <p className="subtle">{consistency === "frozen" ? "File systems frozen" : "Crash-consistent"}</p>
      </div>
    ),
  },
  {
    title: "Size",
    by: ({ size }) => size,
    cell: ({ size, method, extents }) => (
      <div className="whole">
        {bytes(size)}
        <p className="subtle">{`${labelOf(method)}${extents ? `, ${some(extents, "extent")}` : ""}`}</p>
      </div>
    ),
  },
  {
    title: "Status",
    by: ({ state }) => state,
    cell: (snapshot) => (
      <div>
        <Label color={COLORS[snapshot.state]}>{labelOf(snapshot.state)}</Label>
        {snapshot.in_use && <p className="subtle">In use</p>}
        {isLocked(snapshot) && <p className="subtle">{`Locked until ${moment(snapshot.locked_until ?? "")}`}</p>}
        <Details lines={[snapshot.reason]} />
      </div>
    ),
  },
];

const removal = (snapshot: Snapshot): Question => ({
  title: `Delete snapshot ${snapshot.name}?`,
  lost: `The snapshot is permanently deleted. Device ${snapshot.device}, its clones and its other snapshots do not change.`,
  act: "Delete",
  done: `Snapshot ${snapshot.name} deleted`,
  work: () => answerOf(client.DELETE("/api/v1/devices/{device}/snapshots/{snapshot}", { params: paramsOf(snapshot) })),
});

export default function Snapshots() {
  const snapshots = api.useQuery("get", "/api/v1/snapshots", {}, { refetchInterval: 5000 });
  const operator = useMay("operator");
  const administrator = useMay("administrator");
  const [dialog, setDialog] = useState<ReactNode>();
  const onClose = () => setDialog(undefined);
  const actions = (snapshot: Snapshot) => {
    const props = { snapshot, onClose };
    const items: IAction[] = [];
    if (snapshot.state === "complete") {
      items.push(
        { title: "Clone", onClick: () => setDialog(<Clone {...props} readOnly={false} />) },
        { title: "Serve read-only", onClick: () => setDialog(<Clone {...props} readOnly />) },
        { title: "Roll back", onClick: () => setDialog(<Rollback {...props} />) },
      );
      if (administrator)
        items.push(
          {
            title: "Restore files",
            onClick: () =>
              setDialog(
                <FileBrowser source={{ device: snapshot.device, snapshot: snapshot.name }} onClose={onClose} />,
              ),
          },
          {
            title: isLocked(snapshot) ? "Extend lock" : "Lock",
            onClick: () => setDialog(<Lock {...props} />),
          },
        );
    }
    const ask = () => setDialog(<Ask question={removal(snapshot)} onClose={onClose} />);
    return [...items, { title: "Delete", isDanger: true, onClick: ask }];
  };
  return (
    <View
      title="Snapshots"
      about="A snapshot keeps a device's data at one point in time. It does not survive a disk failure."
      actions={operator && <Button onClick={() => setDialog(<Create onClose={onClose} />)}>Create snapshot</Button>}
    >
      <Stack hasGutter>
        <Tasks filter={(task) => isAbout(task, "snapshot", "schedule") && !isAbout(task, "repository")} />
        <Section title="All snapshots">
          <Answered of={snapshots}>
            {(snapshots) => (
              <Listing
                label="snapshots"
                rows={[...snapshots].sort((a, b) => Date.parse(b.created) - Date.parse(a.created))}
                keyOf={({ device, name }) => `${device}/${name}`}
                columns={COLUMNS}
                actions={operator ? actions : undefined}
                empty="Create a snapshot before a risky change, or schedule regular snapshots."
              />
            )}
          </Answered>
        </Section>
        <Schedules kind="snapshot" />
      </Stack>
      {dialog}
    </View>
  );
}
