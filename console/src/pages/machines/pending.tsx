/** The hardware changes that wait for a VM's next start. */

import { Button } from "@patternfly/react-core";
import { client, type Schemas } from "../../api/client";
import { useAct } from "../../parts/act";
import { completed } from "../../parts/job";
import { Listing } from "../../parts/listing";
import { Section } from "../../parts/section";
import { useMayAct } from "../cluster/acts";
import { at } from "./power";

export function Pending({ vm: { role, pending } }: { vm: Schemas["MachineView"] }) {
  const administrator = useMayAct("administrator");
  const act = useAct();
  const discard = () =>
    act("Changes discarded", () => completed(client.DELETE("/api/v1/cluster/machines/{role}/pending", at(role))));
  if (!pending) return null;
  return (
    <Section
      title="Pending changes"
      actions={
        administrator && (
          <Button variant="secondary" onClick={() => void discard()}>
            Discard changes
          </Button>
        )
      }
    >
      <Listing
        label="pending changes"
        rows={pending}
        keyOf={({ setting }) => setting}
        empty=""
        columns={[
          { title: "Setting", cell: ({ setting }) => setting },
          { title: "Now", cell: ({ now }) => now },
          { title: "After a restart", cell: ({ next }) => next },
        ]}
      />
    </Section>
  );
}
