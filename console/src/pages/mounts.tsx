/** The disks and shares that are mounted for a SAN. */

import { Button, Label } from "@patternfly/react-core";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import type { Question } from "../parts/dialog";
import { ChoiceField, TextField } from "../parts/fields";
import { useForm } from "../parts/form";
import { JobDialog, useDialog } from "../parts/job";
import { type Column, Listing } from "../parts/listing";
import { useDiskFields, useShareFields } from "../parts/mount-source";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";

type Mount = Schemas["HostMount"];

const COLUMNS: Column<Mount>[] = [
  { title: "Path", by: ({ path }) => path, cell: ({ path }) => <span className="exact">{path}</span> },
  { title: "Source", cell: ({ source }) => <span className="exact">{source}</span> },
  { title: "Type", cell: ({ file_system }) => file_system },
  {
    title: "State",
    cell: ({ mounted }) => <Label color={mounted ? "green" : "red"}>{mounted ? "Mounted" : "Not mounted"}</Label>,
  },
];

const removal = ({ name, path }: Mount): Question => ({
  title: `Unmount ${path}?`,
  lost: "It is no longer mounted at boot. Its data is kept.",
  act: "Unmount",
  done: `${path} unmounted`,
  work: () => answerOf(client.DELETE("/api/v1/host/mounts/{name}", { params: { path: { name } } })),
});

export default function Mounts() {
  const all = api.useQuery("get", "/api/v1/host/mounts");
  const administrator = useMay("administrator");
  const { dialog, open, ask, onClose } = useDialog();
  const add = () => open(<AddMount disks={all.data?.disks ?? []} onClose={onClose} />);
  return (
    <View
      title="Disks and shares"
      about="Space for image files, pools and backup repositories. It is mounted at every boot."
      actions={administrator && all.data && <Button onClick={add}>Add disk or share</Button>}
    >
      <Answered of={all}>
        {({ mounts }) => (
          <Listing
            label="mounts"
            rows={mounts}
            keyOf={({ name }) => name}
            columns={COLUMNS}
            actions={
              administrator
                ? (mount) => [{ title: "Unmount", isDanger: true, onClick: () => ask(removal(mount)) }]
                : undefined
            }
            empty="Format an unused disk, or connect to an SMB or NFS share."
          />
        )}
      </Answered>
      {dialog}
    </View>
  );
}

function AddMount({ disks, onClose }: { disks: Schemas["SpareDisk"][]; onClose: () => void }) {
  const { values, bind } = useForm({ name: "", type: "disk" as "disk" | "share" });
  const [disk, share] = [useDiskFields(disks), useShareFields()];
  const name = values.name.trim();
  const source = values.type === "disk" ? disk.source : share.share && { share: share.share };
  return (
    <JobDialog
      title="Add disk or share"
      save={values.type === "disk" ? "Format and mount" : "Mount"}
      wrong={!name || !source}
      onSave={async (run) => source && run(client.POST("/api/v1/host/mounts", { body: { name, source } }))}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} help={`It is mounted at /srv/sanctum/${name || "NAME"}.`} required />
      <ChoiceField
        label="Type"
        {...bind("type")}
        options={[
          ["disk", "Local disk"],
          ["share", "SMB or NFS share"],
        ]}
      />
      {values.type === "disk" ? disk.fields : share.fields}
    </JobDialog>
  );
}
