/** The repositories of a site, and the daily backup of its configuration. */

import { Button } from "@patternfly/react-core";
import { useState } from "react";
import { api, client } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Facts } from "../../parts/facts";
import { SelectField } from "../../parts/fields";
import { optionsOf } from "../../parts/form";
import { completed, JobDialog, useDialog } from "../../parts/job";
import { Menu } from "../../parts/menu";
import { usePassphrase } from "../../parts/passphrase";
import { Section } from "../../parts/section";
import { useMay } from "../../parts/session";
import { Answered } from "../../parts/trouble";
import { moment } from "../../parts/words";
import { RepositoryForm } from "../backups/repository";
import { usePools } from "../storage/shared";

const ENDING = {
  title: "End the daily configuration backups?",
  lost: "Existing backups are kept. After a disaster, later changes of the configuration are lost.",
  act: "Turn off",
  done: "Configuration backups turned off",
  work: () => answerOf(client.DELETE("/api/v1/site/backup")),
};

export function SiteBackup() {
  const backup = api.useQuery("get", "/api/v1/site/backup");
  const repositories = [...new Set(usePools().data?.flatMap(({ repositories }) => repositories))];
  const administrator = useMay("administrator");
  const act = useAct();
  const { dialog, open, ask, onClose } = useDialog();
  const setUp = () => open(<SetUp repositories={repositories} onClose={onClose} />);
  const items = [
    {
      title: "Back up now",
      onClick: () => void act("Configuration backed up", () => completed(client.POST("/api/v1/site/backup/run"))),
    },
    { title: "Change repository or passphrase", onClick: setUp },
    { title: "Turn off", isDanger: true, onClick: () => ask(ENDING) },
  ];
  return (
    <Section title="Backups">
      <Answered of={backup}>
        {({ repository, san, last_success, problem }) => (
          <>
            <Facts
              facts={[
                ["Repositories for VMs", repositories.join(", ") || "None"],
                [
                  "Configuration",
                  repository ? `Daily to ${repository}${san ? `, through ${san}` : ""}` : "Not backed up",
                ],
                ["Last success", repository && (last_success ? moment(last_success) : "Never")],
                ["Last failure", problem],
              ]}
            />
            {administrator && (
              <div className="actions below">
                <Button variant="secondary" onClick={() => open(<RepositoryForm forSite onClose={onClose} />)}>
                  Add repository
                </Button>
                {repository ? (
                  <Menu title="Configuration backup" items={items} />
                ) : (
                  <Button variant="secondary" isDisabled={!repositories.length} onClick={setUp}>
                    Back up the configuration
                  </Button>
                )}
              </div>
            )}
          </>
        )}
      </Answered>
      {dialog}
    </Section>
  );
}

function SetUp({ repositories, onClose }: { repositories: string[]; onClose: () => void }) {
  const [repository, setRepository] = useState(repositories[0] ?? "");
  const { fields, passphrase } = usePassphrase(
    "A restore needs it and the repository password. Choose a different one, and keep both away from the site.",
  );
  return (
    <JobDialog
      title="Back up the configuration"
      about="The site backs up the cluster and all hosts now and every day, and keeps 14 daily and 12 monthly backups."
      save="Back up"
      wrong={!passphrase || !repository}
      onSave={async (run) => passphrase && run(client.PUT("/api/v1/site/backup", { body: { repository, passphrase } }))}
      onClose={onClose}
    >
      <SelectField label="Repository" value={repository} onChange={setRepository} options={optionsOf(repositories)} />
      {fields}
    </JobDialog>
  );
}
