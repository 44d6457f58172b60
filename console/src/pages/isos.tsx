/** The cluster's ISO library. */

import { Button, Stack, StackItem } from "@patternfly/react-core";
import { client, type Schemas } from "../api/client";
import type { Question } from "../parts/dialog";
import { completed, useDialog } from "../parts/job";
import { Listing } from "../parts/listing";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes } from "../parts/words";
import { OnNode } from "./cluster";
import { useMayAct } from "./cluster/acts";
import { UploadIso } from "./storage/iso";
import { useIsos, usePools, VmTasks } from "./storage/shared";

export default function Isos() {
  return <OnNode title="ISO library">{() => <Library />}</OnNode>;
}

const deletion = (iso: string): Question => ({
  title: `Delete ${iso}?`,
  lost: "The image is deleted from its pool.",
  act: "Delete",
  done: `${iso} deleted`,
  work: () => completed(client.DELETE("/api/v1/cluster/isos/{iso}", { params: { path: { iso } } })),
});

function Library() {
  const administrator = useMayAct("administrator");
  const hasPool = Boolean(usePools().data?.length);
  const { dialog, open, ask, onClose } = useDialog();
  const actions = ({ name, used_by }: Schemas["Iso"]) => [
    { title: "Delete", isDanger: true, isDisabled: used_by.length > 0, onClick: () => ask(deletion(name)) },
  ];
  return (
    <View
      title="ISO library"
      about="Any number of VMs can use an image at the same time."
      actions={
        administrator &&
        hasPool && <Button onClick={() => open(<UploadIso onClose={onClose} />)}>Upload ISO image</Button>
      }
    >
      <Stack hasGutter>
        <VmTasks />
        <StackItem>
          <Answered of={useIsos()}>
            {(isos) => (
              <Listing
                label="ISO images"
                rows={isos}
                keyOf={({ name }) => name}
                columns={[
                  { title: "Name", by: ({ name }) => name, cell: ({ name }) => name },
                  { title: "Pool", cell: ({ pool }) => pool },
                  { title: "Size", by: ({ size }) => size, cell: ({ size }) => bytes(size) },
                  { title: "Used by", cell: ({ used_by }) => used_by.join(", ") || "None" },
                ]}
                actions={administrator ? actions : undefined}
                empty={hasPool ? "Upload an installation or driver image." : <a href="#/storage">Add a pool first.</a>}
              />
            )}
          </Answered>
        </StackItem>
      </Stack>
      {dialog}
    </View>
  );
}
