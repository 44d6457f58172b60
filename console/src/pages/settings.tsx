/** The settings as one document: read, change, compare, return, take away. */

import { Alert, Button, Stack, StackItem, Tab, Tabs, TabTitleText, TextArea } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { Certificate } from "../parts/certificate";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { Diff } from "../parts/diff";
import { TextField } from "../parts/fields";
import { Listing } from "../parts/listing";
import { Outgoing } from "../parts/outgoing";
import { save } from "../parts/save";
import { useMay } from "../parts/session";
import { SettingsImport } from "../parts/settings-import";
import { Answered, Trouble } from "../parts/trouble";
import { View } from "../parts/view";
import { moment } from "../parts/words";

/** The settings with the standard key names. An older service sends only `text`. */
const documentOf = (settings: Schemas["SettingsShown"]) => settings.standard_text || settings.text;

export default function Settings() {
  const [tab, setTab] = useState<string | number>("now");
  const [exporting, setExporting] = useState(false);
  const [importing, setImporting] = useState(false);
  const [connecting, setConnecting] = useState(false);
  const administrator = useMay("administrator");
  const settings = api.useQuery("get", "/api/v1/settings");
  return (
    <View
      title="Settings"
      about="The configuration of this host as a TOML document. Secrets are stored separately."
      actions={
        administrator && (
          <>
            <Button variant="secondary" onClick={() => setConnecting(true)}>
              Outgoing connections
            </Button>
            <Button variant="secondary" onClick={() => setImporting(true)}>
              Import
            </Button>
            <Button variant="secondary" onClick={() => setExporting(true)}>
              Export
            </Button>
          </>
        )
      }
    >
      <Policy />
      <Tabs activeKey={tab} onSelect={(_, tab) => setTab(tab)} aria-label="Settings">
        <Tab eventKey="now" title={<TabTitleText>Active settings</TabTitleText>}>
          <Answered of={settings}>
            {(settings) =>
              administrator ? <Editor settings={settings} /> : <pre className="exact">{documentOf(settings)}</pre>
            }
          </Answered>
        </Tab>
        <Tab eventKey="history" title={<TabTitleText>History</TabTitleText>}>
          <History />
        </Tab>
        <Tab eventKey="certificate" title={<TabTitleText>Certificate</TabTitleText>}>
          {tab === "certificate" && <Certificate />}
        </Tab>
      </Tabs>
      {connecting && <Outgoing onClose={() => setConnecting(false)} />}
      {importing && <SettingsImport onClose={() => setImporting(false)} />}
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
      <Alert isInline variant="info" title={`Some settings are locked by policy ${policy.name}`}>
        Applied by {policy.who} on {moment(policy.time)}. These settings cannot be changed on this host:{" "}
        {policy.fixes.join(", ")}.
      </Alert>
    )
  );
}

function Editor({ settings }: { settings: Schemas["SettingsShown"] }) {
  // What was opened stays, whatever others do: the service compares its generation.
  const [opened, setOpened] = useState({ generation: settings.generation, text: documentOf(settings) });
  const [text, setText] = useState(opened.text);
  const [difference, setDifference] = useState<Schemas["Difference"]>();
  const [error, setError] = useState<unknown>();
  const touched = text !== opened.text;
  const stale = settings.generation > opened.generation;
  const begin = () => {
    // Just after Apply, the fetched settings are older than the opened ones.
    const newest =
      settings.generation < opened.generation
        ? opened
        : { generation: settings.generation, text: documentOf(settings) };
    setOpened(newest);
    setText(newest.text);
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
        <Alert isInline variant="warning" title={`Revision ${settings.generation} is now active`}>
          Another user changed the settings. Your edits are based on revision {opened.generation}. Copy what you need,
          then{" "}
          <Button variant="link" isInline onClick={begin}>
            reload the settings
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
      {difference && <Diff text={difference.text || "No changes."} />}
      <StackItem>
        {difference?.changed ? (
          <Button onClick={apply}>Apply</Button>
        ) : (
          <Button onClick={compare} isDisabled={!touched}>
            Preview changes
          </Button>
        )}{" "}
        {touched && (
          <Button variant="link" onClick={begin}>
            Discard changes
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
      title: `Roll back to revision ${generation}?`,
      lost: (
        <>
          {/^\+\s*size\b/m.test(difference.text) && (
            <p>Devices that were expanded after this revision keep their current size.</p>
          )}
          <Diff text={difference.text || "No changes."} />
        </>
      ),
      act: "Roll back",
      done: `Settings rolled back to revision ${generation}`,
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
            label="revisions"
            rows={[...history].sort((a, b) => b.generation - a.generation)}
            keyOf={(entry) => entry.generation}
            columns={[
              {
                title: "Revision",
                by: (entry) => entry.generation,
                cell: (entry) => `${entry.generation}${entry.active ? " (active)" : ""}`,
              },
              { title: "Time", by: (entry) => entry.time, cell: (entry) => moment(entry.time) },
              { title: "User", by: (entry) => entry.who, cell: (entry) => entry.who },
              { title: "Description", cell: (entry) => entry.why },
            ]}
            actions={(entry) =>
              administrator && !entry.active
                ? [{ title: "Roll back", onClick: () => void rollBack(entry.generation).catch(setError) }]
                : []
            }
            empty="The settings have not been changed."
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
    <FormDialog title="Export settings" save="Download" onSave={take} onClose={onClose}>
      <TextField
        label="Passphrase"
        type="password"
        value={passphrase}
        onChange={setPassphrase}
        autoComplete="new-password"
        help="Enter a passphrase to include the secrets, encrypted. Leave empty to export without secrets."
      />
    </FormDialog>
  );
}
