/** Accounts that initiators and targets prove themselves with. */

import { Alert, Button, Card, CardBody, CardTitle, Stack } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { useEdit } from "../parts/edit";
import { SelectField, TextField } from "../parts/fields";
import { Listing } from "../parts/listing";
import { generateSecret, SecretFields, ShownOnce, wrongSecret } from "../parts/secret";
import { useMay } from "../parts/session";
import { Theirs } from "../parts/theirs";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";

/** A secret that was just saved. */
interface Stored {
  user: string;
  /** The secret, if it was generated. */
  generated?: string;
  advice?: string | null;
}

export default function Chap() {
  const accounts = api.useQuery("get", "/api/v1/chap");
  const discovery = api.useQuery("get", "/api/v1/discovery");
  const operator = useMay("operator");
  const [asking, setAsking] = useState(false);
  const [user, setUser] = useState<string>();
  const [stored, setStored] = useState<Stored>();
  const [question, setQuestion] = useState<Question>();
  const removal = (user: string): Question => ({
    title: `Delete CHAP account ${user}?`,
    lost: "The account's secret is also deleted.",
    act: "Delete",
    done: `CHAP account ${user} deleted`,
    work: () => answerOf(client.DELETE("/api/v1/chap/{user}", { params: { path: { user } } })),
  });
  return (
    <View
      title="CHAP accounts"
      about="Initiators authenticate with these accounts. To require an account, edit the target."
      actions={operator && <Button onClick={() => setUser("")}>Create account</Button>}
    >
      {stored && <Saved stored={stored} onClose={() => setStored(undefined)} />}
      <Answered of={accounts}>
        {(accounts) => (
          <Listing
            label="accounts"
            rows={accounts}
            keyOf={(account) => account.user}
            columns={[
              { title: "User name", by: (account) => account.user, cell: (account) => account.user },
              { title: "Secret", cell: (account) => (account.secret_stored ? "Set" : "Missing") },
              { title: "Used by", cell: (account) => account.used_by.join(", ") || "Not used" },
            ]}
            actions={({ user }) =>
              operator
                ? [
                    { title: "Change secret", onClick: () => setUser(user) },
                    { title: "Delete", isDanger: true, onClick: () => setQuestion(removal(user)) },
                  ]
                : []
            }
            empty="Create an account to require CHAP authentication on a target."
          />
        )}
      </Answered>
      <Answered of={discovery}>
        {(proof) => (
          <Card className="below">
            <CardTitle component="h2">Discovery authentication</CardTitle>
            <CardBody>
              {proof.accounts?.length
                ? `Discovery requires CHAP account ${proof.accounts.join(" or ")}.`
                : "Discovery requires no authentication. An initiator discovers only the targets that it is allowed to access."}
              {operator && (
                <div className="below">
                  <Button variant="secondary" onClick={() => setAsking(true)}>
                    Edit
                  </Button>
                </div>
              )}
            </CardBody>
            {asking && (
              <Discovery
                proof={proof}
                users={(accounts.data ?? []).map(({ user }) => user)}
                onClose={() => setAsking(false)}
              />
            )}
          </Card>
        )}
      </Answered>
      {user !== undefined && <Secret of={user} onStored={setStored} onClose={() => setUser(undefined)} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

function Saved({ stored: { user, generated, advice }, onClose }: { stored: Stored; onClose: () => void }) {
  return (
    <Stack hasGutter className="full">
      <Alert isInline variant={advice ? "warning" : "success"} title={`Secret of ${user} saved`}>
        {advice}
      </Alert>
      {generated && <ShownOnce title={`CHAP secret of ${user}`} secret={generated} onClose={onClose} />}
    </Stack>
  );
}

type Proof = Schemas["Authentication"];

/** What is asked for in discovery. */
function Discovery({ proof, users, onClose }: { proof: Proof; users: string[]; onClose: () => void }) {
  const [user, setUser] = useState(proof.accounts?.[0] ?? "");
  const edit = useEdit({
    was: proof,
    of: (proof) => ({ accounts: proof.accounts ?? [] }),
    read: () => client.GET("/api/v1/discovery"),
    // Without an account nothing is asked, and nothing is proven.
    save: (headers, now) =>
      answerOf(client.PUT("/api/v1/discovery", { body: user ? { ...now, accounts: [user] } : {}, headers })),
  });
  return (
    <FormDialog title="Edit discovery authentication" save="Save" onSave={edit.submit} onClose={onClose}>
      <SelectField
        label="CHAP account"
        value={user}
        onChange={setUser}
        options={[["", "None"], ...users.map((user) => [user, user] as const)]}
        help="Required for discovery sessions. Each target has its own authentication setting."
      />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}

interface SecretProps {
  /** The account; a new one where empty. */
  of: string;
  onStored: (stored: Stored) => void;
  onClose: () => void;
}

function Secret({ of, onStored, onClose }: SecretProps) {
  const [user, setUser] = useState(of);
  const [typed, setTyped] = useState<string>();
  const save = async () => {
    const body = { secret: typed ?? generateSecret() };
    const asked = of
      ? client.PUT("/api/v1/chap/{user}/secret", { params: { path: { user } }, body })
      : client.POST("/api/v1/chap", { body: { user, ...body } });
    const { advice } = await answerOf(asked);
    onStored({ user, advice, ...(typed === undefined && { generated: body.secret }) });
  };
  return (
    <FormDialog
      title={of ? `Change the secret of ${of}` : "Create CHAP account"}
      save={of ? "Save" : "Create account"}
      wrong={!user.trim() || Boolean(wrongSecret(typed))}
      onSave={save}
      onClose={onClose}
    >
      {!of && <TextField label="User name" value={user} onChange={setUser} autoComplete="off" required />}
      <SecretFields secret={typed} onChange={setTyped} />
    </FormDialog>
  );
}
