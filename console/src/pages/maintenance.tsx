/** Diagnosis, configuration backups and addresses of one service. */

import { Button, Stack } from "@patternfly/react-core";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { FormDialog } from "../parts/dialog";
import { Facts } from "../parts/facts";
import { TextField } from "../parts/fields";
import { useForm } from "../parts/form";
import { useDialog } from "../parts/job";
import { save } from "../parts/save";
import { Section } from "../parts/section";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { listensOf } from "../parts/words";
import { Doctor, Log } from "./maintenance/diagnosis";
import { ConfigBackups } from "./maintenance/recovery";

const PORT = 7260;

export default function Maintenance() {
  const host = api.useQuery("get", "/api/v1/host");
  const act = useAct();
  if (!useMay("administrator")) return <View title="Maintenance">This page is for administrators.</View>;
  const bundle = () =>
    act("Support bundle downloaded. It has no secrets, but names and addresses.", async () => {
      const files = Object.entries(await answerOf(client.GET("/api/v1/host/support-bundle")));
      save(
        `sanctum-support-${host.data?.name}.txt`,
        files.map(([name, text]) => `==> ${name} <==\n${text}\n`).join("\n"),
      );
    });
  return (
    <View
      title="Maintenance"
      about="Check a host, read its log, and back up or restore its configuration."
      actions={
        <Button variant="secondary" onClick={bundle}>
          Download support bundle
        </Button>
      }
    >
      <Answered of={host}>
        {(host) => (
          <Stack hasGutter>
            <Doctor />
            <ConfigBackups host={host} />
            <Addresses host={host} />
            <Log isNode={Boolean(host.cluster)} />
          </Stack>
        )}
      </Answered>
    </View>
  );
}

function Addresses({ host }: { host: Schemas["HostView"] }) {
  const { dialog, open, onClose } = useDialog();
  const edit = (
    <Button variant="secondary" onClick={() => open(<EditAddresses host={host} onClose={onClose} />)}>
      Edit addresses
    </Button>
  );
  return (
    <Section title="Listen addresses" actions={edit}>
      <Facts
        facts={[
          ["Web console", host.console.join(", ") || "None"],
          ["Other hosts", host.listen.join(", ") || "None"],
        ]}
      />
      {dialog}
    </Section>
  );
}

function EditAddresses({ host, onClose }: { host: Schemas["HostView"]; onClose: () => void }) {
  const old = { console: host.console.join(" "), listen: host.listen.join(" ") };
  const { values, bind } = useForm(old);
  const body = (text: string) => ({ body: { addresses: listensOf(text, PORT) } });
  const submit = async () => {
    if (values.listen !== old.listen) await answerOf(client.PUT("/api/v1/host/listen", body(values.listen)));
    if (values.console !== old.console) await answerOf(client.PUT("/api/v1/host/console", body(values.console)));
  };
  return (
    <FormDialog
      title="Edit addresses"
      about="Separate addresses with spaces. Keep the one that you are using."
      save="Save"
      onSave={submit}
      onClose={onClose}
    >
      <TextField label="Web console" {...bind("console")} />
      <TextField label="Other hosts" {...bind("listen")} help="One address in each network." />
    </FormDialog>
  );
}
