/** Proofs that the backups of VMs boot. */

import { Label } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { Details } from "../../parts/details";
import { FormDialog } from "../../parts/dialog";
import { JobDialog, useDialog } from "../../parts/job";
import { Listing } from "../../parts/listing";
import { Section } from "../../parts/section";
import { Answered } from "../../parts/trouble";
import { moment } from "../../parts/words";
import { useMayAct } from "../cluster/acts";
import { CountField } from "../schedules/retention";

export const PROOF =
  "A proof restores the backup without a network, waits for the guest agent, keeps a screenshot and deletes the copy.";

export const BootTimeout = (field: { value?: number; onChange: (value?: number) => void }) => (
  <CountField label="Boot timeout" {...field} help="Seconds to wait for the guest agent. The default is 600." />
);

export function Prove({ backup, onClose }: { backup: Schemas["VmBackup"]; onClose: () => void }) {
  const [seconds, setSeconds] = useState<number>();
  const body = { backup: backup.id, repository: backup.repository, boot_timeout: seconds || undefined };
  return (
    <JobDialog
      title={`Prove the backup of ${moment(backup.created)}`}
      about={PROOF}
      save="Prove"
      onSave={(run) => run(client.POST("/api/v1/cluster/vm-proofs", { body }))}
      onClose={onClose}
    >
      <BootTimeout value={seconds} onChange={setSeconds} />
    </JobDialog>
  );
}

function Screenshot({ role, onClose }: { role: string; onClose: () => void }) {
  const image = api.useQuery(
    "get",
    "/api/v1/cluster/vm-proofs/{role}/screenshot",
    { params: { path: { role } } },
    { gcTime: 0 },
  );
  return (
    <FormDialog title={`Backup proof of ${role}`} save="Done" done onSave={async () => {}} onClose={onClose}>
      <Answered of={image}>
        {(png) => <img src={`data:image/png;base64,${png}`} alt="The screen at the end of the proof" />}
      </Answered>
    </FormDialog>
  );
}

export function Proofs() {
  const operator = useMayAct("operator");
  const { dialog, open, onClose } = useDialog();
  const actions = ({ vm, screenshot_on }: Schemas["BackupProof"]) => [
    {
      title: "Show screenshot",
      isDisabled: !screenshot_on,
      onClick: () => open(<Screenshot role={vm} onClose={onClose} />),
    },
  ];
  return (
    <Section title="Proofs">
      <Answered of={api.useQuery("get", "/api/v1/cluster/vm-proofs")}>
        {(proofs) => (
          <Listing
            label="proofs"
            rows={[...proofs].reverse()}
            keyOf={({ repository, backup }) => `${repository} ${backup}`}
            actions={operator ? actions : undefined}
            empty={PROOF}
            columns={[
              { title: "VM", by: ({ vm }) => vm, cell: ({ vm }) => vm },
              { title: "Time", by: ({ time }) => time, cell: ({ time }) => moment(time) },
              { title: "Backup", cell: ({ created, repository }) => `${moment(created)}, in ${repository}` },
              {
                title: "Result",
                cell: ({ problem }) => (
                  <>
                    <Label color={problem ? "red" : "green"}>{problem ? "Failed" : "Passed"}</Label>
                    <Details lines={[problem]} />
                  </>
                ),
              },
            ]}
          />
        )}
      </Answered>
      {dialog}
    </Section>
  );
}
