/** Tests hosts for a cluster, and shows what was found. */

import { Button, Card, CardBody, CardTitle, Form, FormGroup, Stack, StackItem } from "@patternfly/react-core";
import { useEffect, useState } from "react";
import { Link, Route, Switch } from "wouter";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { CheckField, TextField } from "../parts/fields";
import { Findings, type Report, severity, Verdict } from "../parts/findings";
import { Browse } from "../parts/hosts";
import { Listing } from "../parts/listing";
import { save } from "../parts/save";
import { useMay } from "../parts/session";
import { Answered, Trouble } from "../parts/trouble";
import { View } from "../parts/view";
import { moment, portalOf } from "../parts/words";

/** Chapters of a report; each can be left out. */
const CHAPTERS = [
  ["system", "System"],
  ["network", "Network"],
  ["storage", "Storage"],
  ["cluster", "Cluster"],
] as const;

export default function Validation() {
  return (
    <Switch>
      <Route path="/:id">{({ id }) => <Kept id={Number(id)} />}</Route>
      <Route>
        <All />
      </Route>
    </Switch>
  );
}

function All() {
  const reports = api.useQuery("get", "/api/v1/validations");
  const administrator = useMay("administrator");
  return (
    <View title="Validation" about="Check that hosts, networks and disks meet the requirements of a failover cluster.">
      <Stack hasGutter>
        {administrator && (
          <StackItem>
            <Card>
              <CardTitle component="h2">Validate configuration</CardTitle>
              <CardBody>
                <Validate />
              </CardBody>
            </Card>
          </StackItem>
        )}
        <StackItem>
          <Answered of={reports}>
            {(reports) => (
              <Listing
                label="reports"
                rows={[...reports].sort((a, b) => b.id - a.id)}
                keyOf={(report) => report.id}
                columns={[
                  {
                    title: "Time",
                    by: (report) => report.id,
                    cell: (report) => <Link href={`/${report.id}`}>{moment(report.taken)}</Link>,
                  },
                  { title: "Report", cell: (report) => report.title },
                  {
                    title: "Result",
                    by: (report) => severity(report.verdict),
                    cell: (report) => <Verdict verdict={report.verdict} />,
                  },
                ]}
                empty="No validation has been run."
              />
            )}
          </Answered>
        </StackItem>
      </Stack>
    </View>
  );
}

function Kept({ id }: { id: number }) {
  const kept = api.useQuery("get", "/api/v1/validation/{id}", { params: { path: { id } } });
  return (
    <View title="Validation report" about={<Link href="/">All reports</Link>}>
      <Answered of={kept}>
        {({ report }) => (report ? <Result id={id} report={report as Report} /> : "Validation is still running.")}
      </Answered>
    </View>
  );
}

/** The tests themselves: of hosts by their tokens, or of the cluster that this host is in. */
export function Validate({ tokens }: { tokens?: string[] }) {
  const [typed, setTyped] = useState("");
  const [portal, setPortal] = useState("");
  const [user, setUser] = useState("");
  const [secret, setSecret] = useState("");
  const [skip, setSkip] = useState<string[]>([]);
  const [consent, setConsent] = useState(false);
  const [id, setId] = useState<number>();
  const [error, setError] = useState<unknown>();
  const nodes = tokens ?? typed.split(/\s+/).filter(Boolean);
  const begin = async () => {
    setError(undefined);
    setId(undefined);
    const disks = portal ? [{ portal: portalOf(portal) }] : [];
    const chap = portal && user.trim() ? { user: user.trim(), secret } : undefined;
    try {
      setId((await answerOf(client.POST("/api/v1/validation", { body: { nodes, disks, chap, skip, consent } }))).id);
    } catch (error) {
      setError(error);
    }
  };
  return (
    <>
      <Form
        isWidthLimited
        onSubmit={(event) => {
          event.preventDefault();
          void begin();
        }}
      >
        {!tokens && (
          <Browse
            label="Add a known host"
            purpose="validate"
            onToken={(token) => setTyped(`${typed} ${token}`.trim())}
          />
        )}
        {!tokens && (
          <TextField
            label="Host tokens"
            value={typed}
            onChange={setTyped}
            help="Create a validation token on each other host's Cluster page, and separate the tokens with spaces. Leave empty to validate this host's cluster."
            autoComplete="off"
          />
        )}
        <TextField
          label="Storage portal"
          value={portal}
          onChange={setPortal}
          placeholder="10.0.0.10"
          help="Optional: a portal whose LUNs are tested for use as cluster disks."
        />
        {portal && (
          <TextField
            label="CHAP user"
            value={user}
            onChange={setUser}
            help="Only if the storage requires CHAP."
            autoComplete="off"
          />
        )}
        {portal && user && (
          <TextField
            label="CHAP secret"
            type="password"
            value={secret}
            onChange={setSecret}
            autoComplete="new-password"
          />
        )}
        {(portal || !tokens) && (
          <CheckField
            label="Allow reservation and write tests"
            help="The original data is restored afterward. Disks that are in use are skipped."
            value={consent}
            onChange={setConsent}
          />
        )}
        <FormGroup role="group" label="Test categories" fieldId="chapters">
          {CHAPTERS.map(([chapter, title]) => (
            <CheckField
              key={chapter}
              label={title}
              value={!skip.includes(chapter)}
              onChange={(wanted) => setSkip(wanted ? skip.filter((each) => each !== chapter) : [...skip, chapter])}
            />
          ))}
        </FormGroup>
        <div>
          <Button type="submit" variant="secondary" isDisabled={skip.length === CHAPTERS.length}>
            Run validation
          </Button>
        </div>
      </Form>
      {error !== undefined && <Trouble error={error} />}
      {id !== undefined && <Running key={id} id={id} />}
    </>
  );
}

function Running({ id }: { id: number }) {
  const [lines, setLines] = useState<string[]>([]);
  const [report, setReport] = useState<Report>();
  const [ended, setEnded] = useState(false);
  const [error, setError] = useState<unknown>();
  useEffect(() => {
    let gone = false;
    const follow = async () => {
      for (let after = 0; !gone;) {
        const params = { path: { id }, query: { after } };
        const view: Schemas["ValidationView"] = await answerOf(client.GET("/api/v1/validation/{id}", { params }));
        after += view.progress.length;
        if (gone) return;
        setLines((lines) => [...lines, ...view.progress]);
        if (view.done && view.report) setReport(view.report as Report);
        if (view.done) return setEnded(true);
      }
    };
    follow().catch(setError);
    return () => {
      gone = true;
    };
  }, [id]);
  if (error !== undefined) return <Trouble error={error} />;
  if (report) return <Result id={id} report={report} />;
  if (ended) return <p>Validation was canceled.</p>;
  const giveUp = () => answerOf(client.DELETE("/api/v1/validation/{id}", { params: { path: { id } } })).catch(setError);
  return (
    <>
      <pre className="exact" aria-live="polite">
        {lines.slice(-12).join("\n") || "Starting validation…"}
      </pre>
      <div>
        <Button variant="link" isInline onClick={giveUp}>
          Cancel validation
        </Button>
      </div>
    </>
  );
}

function Result({ id, report }: { id: number; report: Report }) {
  const act = useAct();
  const html = () =>
    act("Report downloaded", async () =>
      save("validation.html", await answerOf(client.GET("/api/v1/validation/{id}/html", { params: { path: { id } } }))),
    );
  return (
    <>
      <Findings report={report} />
      <div className="actions below">
        <Button variant="secondary" onClick={html}>
          Download HTML
        </Button>
        <Button variant="secondary" onClick={() => save("validation.json", JSON.stringify(report, null, 2))}>
          Download JSON
        </Button>
      </div>
    </>
  );
}
