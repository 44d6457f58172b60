/** Before anything else: who are you? On a new service: the first administrator. */

import { ActionGroup, Button, Card, CardBody, CardTitle, Form, PageSection, Title } from "@patternfly/react-core";
import { type FormEvent, useState } from "react";
import { api, client, guard, problemOf, type Schemas, untilAnswered } from "./api/client";
import { answerOf } from "./parts/act";
import { TextField } from "./parts/fields";
import { PASSWORD_CHARS, wrongPassword } from "./parts/password";
import { CodeField } from "./parts/totp";
import { Answered, Trouble } from "./parts/trouble";

/** Takes the setup secret from a link that ends in `#setup=SECRET`, and removes it from the address bar. */
function takeLinkedSecret(): string {
  const secret = window.location.hash.match(/^#setup=(.*)$/)?.[1];
  if (secret !== undefined) window.history.replaceState(null, "", "#/");
  return secret ?? "";
}

const linkedSecret = takeLinkedSecret();
// A browser does not load the page again when the link is pasted into a tab that shows the console.
window.addEventListener("hashchange", () => {
  if (window.location.hash.startsWith("#setup=")) window.location.reload();
});

export function SignIn({ onDone }: { onDone: () => void }) {
  const setup = api.useQuery("get", "/api/v1/setup", {}, untilAnswered);
  return (
    <PageSection aria-label="Sign in">
      <Answered of={setup}>
        {({ needed, host, cluster }) => (
          <Card className="entry">
            <CardTitle>
              <Title headingLevel="h1">{needed ? `Set up ${host}` : `Sign in to ${cluster ?? host}`}</Title>
            </CardTitle>
            <CardBody>
              <Entry first={needed} onDone={onDone} />
            </CardBody>
          </Card>
        )}
      </Answered>
    </PageSection>
  );
}

function Entry({ first, onDone }: { first: boolean; onDone: () => void }) {
  const [secret, setSecret] = useState(linkedSecret);
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  /** Defined once the service has asked for a code. */
  const [code, setCode] = useState<string>();
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<unknown>();
  const enter = (): Promise<Schemas["Session"]> =>
    first
      ? answerOf(client.POST("/api/v1/setup", { body: { secret: secret.trim(), user, password } }))
      : answerOf(client.POST("/api/v1/session", { body: { user, password, code } }));
  const submit = async (event: FormEvent) => {
    event.preventDefault();
    setBusy(true);
    setError(undefined);
    try {
      guard.keep(await enter());
      onDone();
    } catch (error) {
      if (problemOf(error).details?.includes("totp-required")) setCode("");
      else setError(error);
      setBusy(false);
    }
  };
  const ready = user && password && (!first || (secret && password.length >= PASSWORD_CHARS));
  return (
    <Form onSubmit={submit} isWidthLimited>
      {first && (
        <TextField
          label="Setup secret"
          value={secret}
          onChange={setSecret}
          help={
            secret && secret === linkedSecret
              ? "Filled in from your link."
              : "On the host, read the file people/setup-secret in the service's data directory as root."
          }
          autoComplete="off"
          required
        />
      )}
      <TextField label="User name" value={user} onChange={setUser} autoComplete="username" required />
      <TextField
        label="Password"
        type="password"
        value={password}
        onChange={setPassword}
        wrong={first && wrongPassword(password)}
        help={first && `At least ${PASSWORD_CHARS} characters.`}
        autoComplete={first ? "new-password" : "current-password"}
        required
      />
      {code !== undefined && <CodeField value={code} onChange={setCode} />}
      {error !== undefined && <Trouble error={error} />}
      <ActionGroup>
        <Button type="submit" isDisabled={!ready || busy} isLoading={busy}>
          {first ? "Create administrator" : "Sign in"}
        </Button>
      </ActionGroup>
    </Form>
  );
}
