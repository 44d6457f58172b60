/** Who may come over the network, and with which token. */

import { Button, Card, CardBody, CardTitle, Stack, StackItem } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Role, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { ChoiceField, TextField } from "../parts/fields";
import { labelOf } from "../parts/labels";
import { Listing } from "../parts/listing";
import { PASSWORD_CHARS, wrongPassword } from "../parts/password";
import { ShownOnce } from "../parts/secret";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { moment } from "../parts/words";
import { Directory } from "./people/directory";
import { ROLES } from "./people/roles";

/** Something that is told once. */
interface Told {
  title: string;
  secret: string;
}

export default function People() {
  const users = api.useQuery("get", "/api/v1/users");
  const tokens = api.useQuery("get", "/api/v1/tokens");
  const [open, setOpen] = useState<"user" | "token" | Schemas["UserView"]>();
  const [told, setTold] = useState<Told>();
  const [question, setQuestion] = useState<Question>();
  const close = () => setOpen(undefined);
  return (
    <View title="Users and tokens" about="Users sign in with a password. Scripts and other programs use an API token.">
      <Stack hasGutter>
        {told && <ShownOnce {...told} onClose={() => setTold(undefined)} />}
        <StackItem>
          <Card>
            <CardTitle component="h2">Users</CardTitle>
            <CardBody>
              <Answered of={users}>
                {(users) => (
                  <Listing
                    label="users"
                    rows={users}
                    keyOf={(user) => user.name}
                    columns={[
                      { title: "Name", by: (user) => user.name, cell: (user) => user.name },
                      {
                        title: "Role",
                        by: (user) => user.role,
                        cell: (user) => (user.disabled ? "No access" : labelOf(user.role)),
                      },
                      { title: "Source", cell: (user) => (user.directory ? "Directory" : "Local") },
                      { title: "Two-factor", cell: (user) => (user.totp ? "Enabled" : "Off") },
                      { title: "Sessions", by: (user) => user.sessions, cell: (user) => user.sessions },
                      { title: "Tokens", cell: (user) => user.tokens.join(", ") || "None" },
                    ]}
                    actions={(user) => [
                      ...(user.directory ? [] : [{ title: "Edit", onClick: () => setOpen(user) }]),
                      ...(user.totp
                        ? [{ title: "Reset two-factor", onClick: () => setQuestion(totpReset(user.name)) }]
                        : []),
                      {
                        title: "Delete",
                        isDanger: true,
                        onClick: () => setQuestion(userRemoval(user, tokens.data ?? [])),
                      },
                    ]}
                    empty="Create a user to allow signing in."
                  />
                )}
              </Answered>
              <Button variant="secondary" className="below" onClick={() => setOpen("user")}>
                Create user
              </Button>
            </CardBody>
          </Card>
        </StackItem>
        <StackItem>
          <Card>
            <CardTitle component="h2">API tokens</CardTitle>
            <CardBody>
              <Answered of={tokens}>
                {(tokens) => (
                  <Listing
                    label="tokens"
                    rows={tokens}
                    keyOf={(token) => token.name}
                    columns={[
                      { title: "Name", by: (token) => token.name, cell: (token) => token.name },
                      { title: "Role", by: (token) => token.role, cell: (token) => labelOf(token.role) },
                      { title: "User", by: (token) => token.user ?? "", cell: (token) => token.user ?? "None" },
                      { title: "Created by", cell: (token) => token.made_by || "Unknown" },
                      {
                        title: "Expires",
                        by: (token) => token.expires ?? "",
                        cell: (token) => (token.expired ? "Expired" : token.expires ? moment(token.expires) : "Never"),
                      },
                    ]}
                    actions={(token) => [
                      { title: "Delete", isDanger: true, onClick: () => setQuestion(tokenRemoval(token.name)) },
                    ]}
                    empty="Create a token to give a program access to the API."
                  />
                )}
              </Answered>
              <Button variant="secondary" className="below" onClick={() => setOpen("token")}>
                Create token
              </Button>
            </CardBody>
          </Card>
        </StackItem>
        <StackItem>
          <Directory />
        </StackItem>
      </Stack>
      {open === "user" && <AddUser onMade={setTold} onClose={close} />}
      {open === "token" && <AddToken onMade={setTold} onClose={close} />}
      {typeof open === "object" && <ChangeUser user={open} onClose={close} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

/** Programs go on when somebody leaves; whoever left may know their tokens. */
function forPrograms(user: string, tokens: Schemas["TokenView"][]) {
  const made = tokens.filter((token) => token.made_by === user && token.user !== user).map(({ name }) => name);
  return made.length ? ` Tokens that this user created for programs remain valid: ${made.join(", ")}.` : "";
}

const userRemoval = ({ name: user, directory }: Schemas["UserView"], tokens: Schemas["TokenView"][]): Question => ({
  title: `Delete user ${user}?`,
  lost: `The user is signed out everywhere, and the user's tokens are revoked.${forPrograms(user, tokens)}${directory ? " The user can sign in again for as long as the directory allows it." : ""}`,
  act: "Delete",
  done: `User ${user} deleted`,
  work: () => answerOf(client.DELETE("/api/v1/users/{user}", { params: { path: { user } } })),
});

const totpReset = (user: string): Question => ({
  title: `Reset two-factor authentication of ${user}?`,
  lost: "The user's key and recovery codes are deleted. The password alone is then enough to sign in.",
  act: "Reset",
  done: `Two-factor authentication of ${user} reset`,
  work: () => answerOf(client.DELETE("/api/v1/users/{user}/totp", { params: { path: { user } } })),
});

const tokenRemoval = (token: string): Question => ({
  title: `Delete token ${token}?`,
  lost: "Programs that use this token lose access immediately.",
  act: "Delete",
  done: `Token ${token} deleted`,
  work: () => answerOf(client.DELETE("/api/v1/tokens/{token}", { params: { path: { token } } })),
});

interface MakeProps {
  onMade: (told: Told) => void;
  onClose: () => void;
}

function AddUser({ onMade, onClose }: MakeProps) {
  const [name, setName] = useState("");
  const [role, setRole] = useState<Role>("viewer");
  const [password, setPassword] = useState("");
  const save = async () => {
    const body = { name, role, ...(password && { password }) };
    const made = await answerOf(client.POST("/api/v1/users", { body }));
    if (made.password) onMade({ title: `Password of ${name}`, secret: made.password });
  };
  return (
    <FormDialog
      title="Create user"
      save="Create user"
      wrong={!name || Boolean(wrongPassword(password))}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" value={name} onChange={setName} autoComplete="off" required />
      <ChoiceField label="Role" value={role} onChange={setRole} options={ROLES} />
      <TextField
        label="Password"
        type="password"
        value={password}
        onChange={setPassword}
        wrong={wrongPassword(password)}
        help={`At least ${PASSWORD_CHARS} characters. Leave empty to generate a password, which is shown once.`}
        autoComplete="new-password"
      />
    </FormDialog>
  );
}

function ChangeUser({ user, onClose }: { user: Schemas["UserView"]; onClose: () => void }) {
  const [role, setRole] = useState<Role>(user.role);
  const [password, setPassword] = useState("");
  const save = () => {
    const body = { ...(role !== user.role && { role }), ...(password && { password }) };
    return answerOf(client.PATCH("/api/v1/users/{user}", { params: { path: { user: user.name } }, body }));
  };
  return (
    <FormDialog
      title={`Edit user ${user.name}`}
      save="Save"
      wrong={Boolean(wrongPassword(password))}
      onSave={save}
      onClose={onClose}
    >
      <ChoiceField label="Role" value={role} onChange={setRole} options={ROLES} />
      <TextField
        label="New password"
        type="password"
        value={password}
        onChange={setPassword}
        wrong={wrongPassword(password)}
        help="Leave empty to keep the password. A new password signs the user out everywhere and revokes the user's tokens."
        autoComplete="new-password"
      />
    </FormDialog>
  );
}

function AddToken({ onMade, onClose }: MakeProps) {
  const [name, setName] = useState("");
  const [role, setRole] = useState<Role>("viewer");
  const [days, setDays] = useState("90");
  const wrongDays = days !== "" && !/^[1-9]\d{0,4}$/.test(days) && "Enter a whole number of days, 1 or more.";
  const save = async () => {
    const body = { name, role, ...(days && { days: Number(days) }) };
    const made = await answerOf(client.POST("/api/v1/tokens", { body }));
    onMade({ title: `API token ${name}`, secret: made.token });
  };
  return (
    <FormDialog
      title="Create API token"
      save="Create token"
      wrong={!name || Boolean(wrongDays)}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" value={name} onChange={setName} help="The token's purpose, such as backup." required />
      <ChoiceField label="Role" value={role} onChange={setRole} options={ROLES} />
      <TextField
        label="Expires after (days)"
        type="number"
        value={days}
        onChange={setDays}
        wrong={wrongDays}
        help="Leave empty for a token that never expires."
      />
    </FormDialog>
  );
}
