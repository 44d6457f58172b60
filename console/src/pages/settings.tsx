/** The settings as one document: read, change, compare, return, take away. */

import { Alert, Button, Stack, StackItem, Tab, Tabs, TabTitleText, TextArea } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { Diff } from "../parts/diff";
import { TextField } from "../parts/fields";
import { Listing } from "../parts/listing";
import { save } from "../parts/save";
import { useMay } from "../parts/session";
import { Answered, Trouble } from "../parts/trouble";
import { View } from "../parts/view";
import { moment } from "../parts/words";

export default function Settings() {
  const [tab, setTab] = useState<string | number>("now");
  const [exporting, setExporting] = useState(false);
  const administrator = useMay("administrator");
  const settings = api.useQuery("get", "/api/v1/settings");
  return (
    <View
      title="Settings"
      about="Everything that this host is told to do. Secrets are never in here."
      actions={
        administrator && (
          <Button variant="secondary" onClick={() => setExporting(true)}>
            Export
          </Button>
        )
      }
    >
      <Policy />
      <Tabs activeKey={tab} onSelect={(_, tab) => setTab(tab)} aria-label="Settings">
        <Tab eventKey="now" title={<TabTitleText>In force</TabTitleText>}>
          <Answered of={settings}>
            {(settings) =>
              administrator ? <Editor settings={settings} /> : <pre className="exact">{settings.text}</pre>
            }
          </Answered>
        </Tab>
        <Tab eventKey="history" title={<TabTitleText>History</TabTitleText>}>
          <History />
        </Tab>
      </Tabs>
      {exporting && <Export onClose={() => setExporting(false)} />}
    </View>
  );
}

/** What is fixed from elsewhere, where anything is. */
function Policy() {
  const { data } = api.useQuery("get", "/api/v1/settings/policy");
  const policy = data?.policy;
  return (
    policy && (
      <Alert isInline variant="info" title={`The policy ${policy.name} fixes some of them`}>
        {policy.who} has put it in force ({moment(policy.time)}). It does not let these be changed here:{" "}
        {policy.fixes.join(", ")}.
      </Alert>
    )
  );
}

function Editor({ settings }: { settings: Schemas["SettingsShown"] }) {
  // What was opened stays, whatever others do: the service compares its generation.
  const [opened, setOpened] = useState(settings);
  const [text, setText] = useState(settings.text);
  const [difference, setDifference] = useState<Schemas["Difference"]>();
  const [error, setError] = useState<unknown>();
  const touched = text !== opened.text;
  const stale = settings.generation > opened.generation;
  const begin = () => {
    setOpened(settings);
    setText(settings.text);
    setDifference(undefined);
    setError(undefined);
  };
  if (stale && !touched) begin();
  const attempt = async (work: () => Promise<void>) => {
    setError(undefined);
    try {
      await work();
    } catch (error) {
      setDifference(undefined);
      setError(error);
    }
  };
  const compare = () =>
    attempt(async () => setDifference(await answerOf(client.POST("/api/v1/settings/diff", { body: { text } }))));
  const apply = () =>
    attempt(async () => {
      const params = { query: { expect: opened.generation } };
      const { generation } = await answerOf(client.POST("/api/v1/settings/apply", { params, body: { text } }));
      setOpened({ generation, text });
      setDifference(undefined);
    });
  return (
    <Stack hasGutter>
      {stale && touched && (
        <Alert isInline variant="warning" title={`Generation ${settings.generation} is in force by now`}>
          Somebody else has changed the settings. Yours rest on generation {opened.generation}: copy what you need, and{" "}
          <Button variant="link" isInline onClick={begin}>
            begin again with theirs
          </Button>
          .
        </Alert>
      )}
      <StackItem>
        <TextArea
          aria-label="Settings document"
          className="exact"
          rows={24}
          value={text}
          onChange={(_, text) => {
            setText(text);
            setDifference(undefined);
          }}
          resizeOrientation="vertical"
        />
      </StackItem>
      {error !== undefined && <Trouble error={error} />}
      {difference && <Diff text={difference.text || "Nothing would change."} />}
      <StackItem>
        {difference?.changed ? (
          <Button onClick={apply}>Put into force</Button>
        ) : (
          <Button onClick={compare} isDisabled={!touched}>
            Show what would change
          </Button>
        )}{" "}
        {touched && (
          <Button variant="link" onClick={begin}>
            Forget my changes
          </Button>
        )}
      </StackItem>
    </Stack>
  );
}

function History() {
  const history = api.useQuery("get", "/api/v1/settings/history");
  const administrator = useMay("administrator");
  const [question, setQuestion] = useState<Question>();
  const [error, setError] = useState<unknown>();
  const rollBack = async (generation: number) => {
    setError(undefined);
    const shown = await answerOf(
      client.GET("/api/v1/settings/history/{generation}", { params: { path: { generation } } }),
    );
    const difference = await answerOf(client.POST("/api/v1/settings/diff", { body: { text: shown.text } }));
    setQuestion({
      title: `Return to generation ${generation}?`,
      lost: (
        <>
          {/^\+\s*size\b/m.test(difference.text) && <p>A device that has grown since then keeps its size.</p>}
          <Diff text={difference.text || "Nothing would change."} />
        </>
      ),
      act: "Return to it",
      done: `The settings of generation ${generation} are in force again`,
      work: () =>
        answerOf(
          client.POST("/api/v1/settings/rollback", {
            // What was shown is what happens.
            params: { query: { expect: difference.generation } },
            body: { generation },
          }),
        ),
    });
  };
  return (
    <Answered of={history}>
      {(history) => (
        <>
          {error !== undefined && <Trouble error={error} />}
          <Listing
            label="generations"
            rows={[...history].sort((a, b) => b.generation - a.generation)}
            keyOf={(entry) => entry.generation}
            columns={[
              {
                title: "Generation",
                by: (entry) => entry.generation,
                cell: (entry) => `${entry.generation}${entry.active ? " (in force)" : ""}`,
              },
              { title: "Time", by: (entry) => entry.time, cell: (entry) => moment(entry.time) },
              { title: "Who", by: (entry) => entry.who, cell: (entry) => entry.who },
              { title: "Why", cell: (entry) => entry.why },
            ]}
            actions={(entry) =>
              administrator && !entry.active
                ? [{ title: "Return to it", onClick: () => void rollBack(entry.generation).catch(setError) }]
                : []
            }
            empty="Nothing was changed yet."
          />
          {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
        </>
      )}
    </Answered>
  );
}

function Export({ onClose }: { onClose: () => void }) {
  const [passphrase, setPassphrase] = useState("");
  const take = async () => {
    const body = passphrase ? { passphrase } : {};
    const { text, generation } = await answerOf(client.POST("/api/v1/settings/export", { body }));
    save(`sanctum-${generation}.toml`, text);
  };
  return (
    <FormDialog title="Export the settings" save="Save as a file" onSave={take} onClose={onClose}>
      <TextField
        label="Passphrase for the secrets"
        type="password"
        value={passphrase}
        onChange={setPassphrase}
        autoComplete="new-password"
        help="With one, the CHAP secrets go with the document, encrypted under it. Left empty, they stay here."
      />
    </FormDialog>
  );
}
