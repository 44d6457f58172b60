/** Backups and schedules of all VMs. */

import { Stack } from "@patternfly/react-core";
import { View } from "../parts/view";
import { OnNode } from "./cluster";
import { VmTasks } from "./storage/shared";
import { Backups } from "./vm-backups/backups";
import { Proofs } from "./vm-backups/proofs";
import { Schedules } from "./vm-backups/schedules";

export default function VmBackups() {
  return (
    <OnNode title="VM backups">
      {(cluster) => (
        <View title="VM backups" about="A backup holds a VM's disks, its definition, and its UEFI and TPM state.">
          <Stack hasGutter>
            <VmTasks />
            <Schedules cluster={cluster} />
            <Backups cluster={cluster} />
            <Proofs />
          </Stack>
        </View>
      )}
    </OnNode>
  );
}
