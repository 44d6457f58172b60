import { Alert, ClipboardCopy } from "@patternfly/react-core";
import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { ChoiceField } from "../../parts/fields";

type Purpose = Schemas["TokenPurpose"];

/** A token as hosts make them. */
export const wrongToken = (token: string, purpose: string) =>
  token !== "" &&
  !token.trim().startsWith(`sanctum-${purpose}-`) &&
  `Enter a token that starts with sanctum-${purpose}-`;

/** Makes a token with which another host asks one thing of this one. */
export function MakeToken({ only, onClose }: { only?: Purpose; onClose: () => void }) {
  const [purpose, setPurpose] = useState<Purpose>(only ?? "join");
  const [token, setToken] = useState<string>();
  const save = async () => {
    if (token) return true;
    setToken((await answerOf(client.POST("/api/v1/host/tokens", { body: { purpose } }))).token);
    return false;
  };
  return (
    <FormDialog
      title="Create host token"
      about="A host token authorizes another host to perform one operation on this host. It can be used once and expires after 10 minutes."
      save={token ? "Done" : "Create token"}
      done={Boolean(token)}
      onSave={save}
      onClose={onClose}
    >
      {!only && (
        <ChoiceField
          label="Purpose"
          value={purpose}
          onChange={(purpose) => {
            setPurpose(purpose);
            setToken(undefined);
          }}
          options={[
            ["join", "Join this host to a cluster"],
            ["site", "Add this host to a site", "The site's administrators can then manage this host."],
            ["witness", "Use this host as a witness", "A witness has a quorum vote but runs no roles."],
            ["disk", "Use a LUN on this host as a cluster disk"],
            ["pool", "Grant a storage pool of this host to a cluster"],
            ["validate", "Include this host in a validation"],
          ]}
        />
      )}
      {token && (
        <Alert isInline variant="success" title="Token created">
          <ClipboardCopy isReadOnly hoverTip="Copy" clickTip="Copied" textAriaLabel="Token">
            {token}
          </ClipboardCopy>
        </Alert>
      )}
    </FormDialog>
  );
}
