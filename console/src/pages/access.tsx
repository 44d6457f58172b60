/** Who may use a target: rules in order, and what they would say to somebody. */

import {
  Button,
  Card,
  CardBody,
  CardTitle,
  Form,
  FormSelect,
  FormSelectOption,
  Label,
  Stack,
  StackItem,
} from "@patternfly/react-core";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { Route, Switch, useLocation } from "wouter";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { versioned } from "../parts/edit";
import { ChoiceField, TextField } from "../parts/fields";
import { labelOf } from "../parts/labels";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { Answered, Nothing, Trouble } from "../parts/trouble";
import { View } from "../parts/view";
import { isNetworkOrHost } from "../parts/words";

const COLORS = { allow: "green", deny: "red", "read-only": "blue" } as const;

export default function Access() {
  return (
    <Switch>
      <Route path="/:name">{({ name }) => <Of name={decodeURIComponent(name ?? "")} />}</Route>
      <Route>
        <Of />
      </Route>
    </Switch>
  );
}

function Of({ name }: { name?: string }) {
  const targets = api.useQuery("get", "/api/v1/targets");
  const [, go] = useLocation();
  return (
    <View title="Access rules" about="The first matching rule applies. If no rule matches, access is denied.">
      <Answered of={targets}>
        {(targets) => {
          const target = targets.find((target) => target.name === name) ?? targets[0];
          if (!target)
            return <Nothing title="No targets">Access rules belong to a target. Create a target first.</Nothing>;
          return (
            <Stack hasGutter>
              <StackItem>
                <FormSelect
                  aria-label="Target"
                  value={target.name}
                  onChange={(_, name) => go(`/${encodeURIComponent(name)}`)}
                >
                  {targets.map(({ name, alias }) => (
                    <FormSelectOption key={name} value={name} label={alias ? `${alias} (${name})` : name} />
                  ))}
                </FormSelect>
              </StackItem>
              <StackItem>
                <Rules key={target.name} target={target.name} />
              </StackItem>
              <StackItem>
                <Tester target={target.name} />
              </StackItem>
            </Stack>
          );
        }}
      </Answered>
    </View>
  );
}

function Rules({ target }: { target: string }) {
  // A rule is named by its place: it has to be the one that was seen there, so the version comes with the rules.
  const rules = useQuery({
    queryKey: ["access", target],
    queryFn: () => versioned(client.GET("/api/v1/targets/{target}/access", { params: { path: { target } } })),
  });
  const operator = useMay("operator");
  const act = useAct();
  const [adding, setAdding] = useState(false);
  const [editing, setEditing] = useState<Editing>();
  const [question, setQuestion] = useState<Question>();
  const headers = rules.data?.headers;
  const move = (position: number, to: number) =>
    act("Rule moved", () =>
      answerOf(
        client.POST("/api/v1/targets/{target}/access/{position}/move", {
          params: { path: { target, position } },
          body: { to },
          headers,
        }),
      ),
    );
  const removal = (rule: Schemas["RuleView"]): Question => ({
    title: `Remove rule ${rule.position}?`,
    lost: "Sessions that no other rule allows are disconnected immediately.",
    act: "Remove",
    done: "Rule removed",
    work: () =>
      answerOf(
        client.DELETE("/api/v1/targets/{target}/access/{position}", {
          params: { path: { target, position: rule.position } },
          headers,
        }),
      ),
  });
  return (
    <Answered of={rules}>
      {({ data: rules }) => (
        <>
          <Listing
            label="rules"
            rows={rules}
            keyOf={(rule) => rule.position}
            columns={[
              { title: "Position", cell: (rule) => rule.position },
              { title: "Initiator", cell: (rule) => <span className="exact">{rule.initiator}</span> },
              { title: "Network", cell: (rule) => rule.network ?? "Any" },
              { title: "Portal", cell: (rule) => rule.portal ?? "Any" },
              { title: "Action", cell: (rule) => <Label color={COLORS[rule.action]}>{labelOf(rule.action)}</Label> },
              {
                title: "LUNs",
                cell: (rule) => rule.luns?.map(({ seen, lun }) => `${lun} as ${seen}`).join(", ") ?? "All",
              },
            ]}
            actions={(rule) =>
              operator
                ? [
                    { title: "Edit", onClick: () => setEditing({ view: rule, headers }) },
                    {
                      title: "Move up",
                      isDisabled: rule.position === 1,
                      onClick: () => void move(rule.position, rule.position - 1),
                    },
                    {
                      title: "Move down",
                      isDisabled: rule.position === rules.length,
                      onClick: () => void move(rule.position, rule.position + 1),
                    },
                    { title: "Remove", isDanger: true, onClick: () => setQuestion(removal(rule)) },
                  ]
                : []
            }
            empty="All initiators are denied access to this target."
          />
          {operator && (
            <Button variant="secondary" className="below" onClick={() => setAdding(true)}>
              Add rule
            </Button>
          )}
          {adding && <RuleForm target={target} count={rules.length} onClose={() => setAdding(false)} />}
          {editing && (
            <RuleForm target={target} count={rules.length} editing={editing} onClose={() => setEditing(undefined)} />
          )}
          {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
        </>
      )}
    </Answered>
  );
}

/** A rule that is being edited, and the version of the settings that it was read from. */
interface Editing {
  view: Schemas["RuleView"];
  headers?: Record<string, string>;
}

interface RuleFormProps {
  target: string;
  count: number;
  editing?: Editing;
  onClose: () => void;
}

function RuleForm({ target, count, editing, onClose }: RuleFormProps) {
  const [initiator, setInitiator] = useState(editing?.view.initiator ?? "");
  const [network, setNetwork] = useState(editing?.view.network ?? "");
  const [action, setAction] = useState<Schemas["Action"]>(editing?.view.action ?? "allow");
  const [position, setPosition] = useState(String(count + 1));
  const place = Number(position);
  const wrongPlace =
    !(Number.isInteger(place) && place >= 1 && place <= count + 1) && `Enter a number from 1 to ${count + 1}.`;
  const wrongNetwork =
    network !== "" && !isNetworkOrHost(network) && "Enter an address or a network, such as 10.0.0.0/24.";
  const save = () => {
    const rule = { initiator: initiator.trim() || "*", action, ...(network && { network }) };
    if (editing) {
      const { position, portal, luns, authentication } = editing.view;
      return answerOf(
        client.PUT("/api/v1/targets/{target}/access/{position}", {
          params: { path: { target, position } },
          body: { ...rule, portal, luns, authentication },
          headers: editing.headers,
        }),
      );
    }
    return answerOf(
      client.POST("/api/v1/targets/{target}/access", { params: { path: { target } }, body: { position: place, rule } }),
    );
  };
  return (
    <FormDialog
      title={editing ? `Edit rule ${editing.view.position}` : "Add access rule"}
      save={editing ? "Save" : "Add rule"}
      wrong={Boolean(wrongPlace || wrongNetwork)}
      onSave={save}
      onClose={onClose}
    >
      <TextField
        label="Initiator"
        value={initiator}
        onChange={setInitiator}
        placeholder="*"
        help="Initiator names (IQNs), separated by commas. * and ? are wildcards. Leave empty to match any initiator."
      />
      <TextField
        label="Network"
        value={network}
        onChange={setNetwork}
        placeholder="10.0.0.0/24"
        help="Leave empty to match any network."
        wrong={wrongNetwork}
      />
      <ChoiceField
        label="Action"
        value={action}
        onChange={setAction}
        options={[
          ["allow", "Allow", "Read and write access."],
          ["read-only", "Read-only"],
          ["deny", "Deny", "The target is also hidden from discovery."],
        ]}
      />
      {!editing && (
        <TextField label="Position" type="number" value={position} onChange={setPosition} wrong={wrongPlace} />
      )}
    </FormDialog>
  );
}

function Tester({ target }: { target: string }) {
  const [initiator, setInitiator] = useState("");
  const [address, setAddress] = useState("");
  const [said, setSaid] = useState<Schemas["Decision"][]>();
  const [error, setError] = useState<unknown>();
  const ask = async () => {
    setError(undefined);
    setSaid(undefined);
    const query = { initiator: initiator.trim(), address: address.trim() };
    try {
      setSaid(
        await answerOf(client.GET("/api/v1/targets/{target}/access/decision", { params: { path: { target }, query } })),
      );
    } catch (error) {
      setError(error);
    }
  };
  return (
    <Card>
      <CardTitle component="h2">Test access</CardTitle>
      <CardBody>
        <Form
          isWidthLimited
          onSubmit={(event) => {
            event.preventDefault();
            void ask();
          }}
        >
          <TextField label="Initiator name" value={initiator} onChange={setInitiator} required />
          <TextField label="Initiator address" value={address} onChange={setAddress} placeholder="10.0.0.7" required />
          <div>
            <Button type="submit" variant="secondary" isDisabled={!initiator.trim() || !address.trim()}>
              Test
            </Button>
          </div>
        </Form>
        {error !== undefined && <Trouble error={error} />}
        {said && (
          <Listing
            label="results"
            rows={said}
            keyOf={(decision) => decision.portal}
            columns={[
              { title: "Portal", cell: (decision) => decision.portal },
              { title: "Result", cell: (decision) => <Answer {...decision} /> },
              { title: "Matching rule", cell: ({ rule }) => (rule ? `Rule ${rule}` : "None") },
              {
                title: "Visible LUNs",
                cell: ({ luns }) =>
                  luns.map((lun) => `LUN ${lun.seen}${lun.read_only ? " (read-only)" : ""}`).join(", ") || "None",
              },
            ]}
            empty="The target is not available on any portal."
          />
        )}
      </CardBody>
    </Card>
  );
}

function Answer({ allowed, obstacle, accounts }: Schemas["Decision"]) {
  if (!allowed) return <Label color="red">Denied</Label>;
  if (obstacle)
    return (
      <>
        <Label color="orange">Allowed</Label> but {obstacle}
      </>
    );
  const proof = accounts.length ? ` with CHAP account ${accounts.join(" or ")}` : "";
  return <Label color="green">{`Allowed${proof}`}</Label>;
}
