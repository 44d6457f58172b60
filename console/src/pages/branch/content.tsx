/** A form for what is published under a path. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { CheckField, ChoiceField, TextField } from "../../parts/fields";
import { wrongPassword } from "../../parts/password";
import { Rows } from "../../parts/rows";
import { Theirs } from "../../parts/theirs";
import { isListen, isNetwork, listensOf, listOf } from "../../parts/words";
import { type ShareContext, ShareFields, type ShareValues, shareErrors, shareRequestOf, shareValuesOf } from "./share";

type Content = Schemas["PublishedContent"];

interface Values {
  path: string;
  from: "directory" | "server";
  directory: string;
  origin: string;
  hashes: Schemas["Hashed"];
  tagged: string;
  ignoreCase: boolean;
  ignoreAcls: boolean;
  networks: string;
  /** Without a password: the one that they have. */
  accounts: { user: string; password: string }[];
  listen: string;
  listenTls: string;
  share: ShareValues;
}

const valuesOf = (content?: Content): Values => ({
  path: content?.path ?? "/",
  from: content?.origin ? "server" : "directory",
  directory: content?.directory ?? "",
  origin: content?.origin ?? "",
  hashes: content?.hashes ?? "all",
  tagged: content?.tagged?.join(", ") ?? "",
  ignoreCase: content?.ignore_case ?? false,
  ignoreAcls: content?.ignore_acls ?? false,
  networks: content?.networks?.join(", ") ?? "",
  accounts: (content?.account ?? []).map(({ user }) => ({ user, password: "" })),
  listen: "",
  listenTls: "",
  share: shareValuesOf(content?.share),
});

const isShared = ({ from, share }: Values) => from === "directory" && share.enabled;

const shareContextOf = (values: Values, smb?: Schemas["BranchSmb"], before?: Content): ShareContext => ({
  hasAccount: values.accounts.length > 0,
  hasKeytab: Boolean(smb?.keytab),
  needsAddress: !smb?.listen?.length && !before?.share,
});

/** Names of files may have spaces. */
const patternsOf = (text: string) =>
  text
    .split(",")
    .map((pattern) => pattern.trim())
    .filter(Boolean);

function wrongPath(path: string, taken: string[]): string | false {
  const isPath = path === "/" || (/^(\/[\w.~!$&'()*+,;=:@-]+)+$/.test(path) && !/\/\.\.?(\/|$)/.test(path));
  if (!isPath) return "Enter a URL path, such as / or /images.";
  return taken.includes(path) && "This URL path is already in use.";
}

/** What is wrong with each field, of those that count. */
function wrongOf(values: Values, taken: string[], known: string[], share: ShareContext) {
  const directory = values.from === "directory";
  const { accounts } = values;
  const listens = (text: string) =>
    !listensOf(text, 80).every(isListen) && "Enter a port or an address with a port, such as 80 or 10.0.0.1:8080.";
  return {
    path: wrongPath(values.path, taken),
    directory: directory && !values.directory.startsWith("/") && "Enter an absolute path, starting with /.",
    origin:
      !directory &&
      !/^https?:\/\/[^\s/?#@]+[^\s?#]*$/i.test(values.origin) &&
      "Enter a URL, such as http://files.example:8080.",
    tagged:
      values.hashes === "tagged" && !patternsOf(values.tagged).length && "Enter at least one pattern, such as *.iso.",
    networks: !listOf(values.networks).every(isNetwork) && "Enter networks, such as 10.0.0.0/8.",
    accounts:
      directory &&
      accounts.some(({ user, password }) => !user || wrongPassword(password) || (!password && !known.includes(user))),
    listen: listens(values.listen),
    listenTls: listens(values.listenTls),
    share: isShared(values) && Object.values(shareErrors(values.share, share)).some(Boolean),
  };
}

const requestOf = (values: Values): Schemas["NewContent"] => ({
  path: values.path,
  ...(values.from === "directory"
    ? {
        directory: values.directory.trim(),
        ...(values.ignoreCase && { ignore_case: true }),
        ...(values.ignoreAcls && { ignore_acls: true }),
        account: values.accounts.map(({ user, password }) => ({ user, ...(password && { password }) })),
      }
    : { origin: values.origin }),
  hashes: values.hashes,
  tagged: patternsOf(values.tagged),
  networks: listOf(values.networks),
  listen: listensOf(values.listen, 80),
  listen_tls: listensOf(values.listenTls, 443),
  ...(isShared(values) ? shareRequestOf(values.share) : { remove_share: true }),
});

/** Default URL path and HTTP address of new content. A share gets a path from its name, and opens no HTTP port. */
function suggestions(values: Values, taken: string[], isFirst: boolean) {
  if (!isShared(values)) return { path: taken.includes("/") ? "" : "/", listen: isFirst ? "80" : "" };
  const base = `/${values.share.name.replace(/\W/g, "-").replace(/^-+|-+$/g, "") || "share"}`;
  let path = base;
  for (let n = 2; taken.includes(path); n++) path = `${base}-${n}`;
  return { path, listen: "" };
}

interface Props {
  /** What is there already. */
  contents: Content[];
  smb?: Schemas["BranchSmb"];
  onClose: () => void;
}

/** `isFirst`: there is no address yet at which anything is published. */
export function AddContent({ contents, smb, isFirst, onClose }: Props & { isFirst: boolean }) {
  const taken = contents.map(({ path }) => path);
  const [values, setValues] = useState({
    ...valuesOf(),
    ...suggestions(valuesOf(), taken, isFirst),
  });
  const share = shareContextOf(values, smb);
  const wrong = wrongOf(values, taken, [], share);
  // A field follows its suggestion until the user edits it.
  const change = (to: Values) => {
    const [before, after] = [suggestions(values, taken, isFirst), suggestions(to, taken, isFirst)];
    const follow = (key: "path" | "listen") => (to[key] === before[key] ? after[key] : to[key]);
    setValues({ ...to, path: follow("path"), listen: follow("listen") });
  };
  const save = () => answerOf(client.POST("/api/v1/branch/contents", { body: requestOf(values) }));
  return (
    <FormDialog
      title="Add content"
      about="BranchCache clients receive content information and download only the blocks that their branch does not have."
      save="Add"
      wrong={Object.values(wrong).some(Boolean)}
      onSave={save}
      onClose={onClose}
    >
      <Fields values={values} onChange={change} wrong={wrong} known={[]} share={share} />
      <TextField
        label="HTTP listen address"
        value={values.listen}
        onChange={(listen) => setValues({ ...values, listen })}
        wrong={wrong.listen}
        help={`A port, or an address with a port. ${isFirst ? "" : "Leave empty to use the existing listen addresses."}`}
      />
      <TextField
        label="HTTPS listen address"
        value={values.listenTls}
        onChange={(listenTls) => setValues({ ...values, listenTls })}
        wrong={wrong.listenTls}
        placeholder="443"
      />
    </FormDialog>
  );
}

export function ChangeContent({ content, contents, smb, onClose }: Props & { content: Content }) {
  const [values, setValues] = useState(valuesOf(content));
  const known = (content.account ?? []).map(({ user }) => user);
  const taken = contents.map(({ path }) => path).filter((path) => path !== content.path);
  const share = shareContextOf(values, smb, content);
  const wrong = wrongOf(values, taken, known, share);
  const params = { path: { content: content.path } };
  const edit = useEdit({
    was: content,
    of: ({ share, ...content }) => ({
      ...content,
      ...(share && {
        share_name: share.name,
        domain_groups: share.groups,
        hash_tag: share.tagged,
        require_encryption: share.encrypt,
      }),
    }),
    read: () => client.GET("/api/v1/branch/contents/{content}", { params }),
    save: (headers) =>
      answerOf(client.PUT("/api/v1/branch/contents/{content}", { params, body: requestOf(values), headers })),
  });
  return (
    <FormDialog
      title={`Edit content ${content.path}`}
      save="Save"
      wrong={Object.values(wrong).some(Boolean)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <Fields values={values} onChange={setValues} wrong={wrong} known={known} share={share} />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}

interface FieldsProps {
  values: Values;
  onChange: (values: Values) => void;
  wrong: ReturnType<typeof wrongOf>;
  /** Who has a password here. */
  known: string[];
  share: ShareContext;
}

function Fields({ values, onChange, wrong, known, share }: FieldsProps) {
  const change = (to: Partial<Values>) => onChange({ ...values, ...to });
  return (
    <>
      <TextField
        label="URL path"
        value={values.path}
        onChange={(path) => change({ path })}
        wrong={values.path !== "" && wrong.path}
        help="The content is served below this path."
        required
      />
      <ChoiceField
        label="Source"
        value={values.from}
        onChange={(from) => change({ from })}
        options={[
          ["directory", "Local directory"],
          [
            "server",
            "Origin web server",
            "This host acts as a reverse proxy. The origin server still controls access.",
          ],
        ]}
      />
      {values.from === "directory" ? (
        <TextField
          label="Directory"
          value={values.directory}
          onChange={(directory) => change({ directory })}
          placeholder="/srv/images"
          wrong={values.directory !== "" && wrong.directory}
          required
        />
      ) : (
        <TextField
          label="Origin URL"
          value={values.origin}
          onChange={(origin) => change({ origin })}
          placeholder="http://files.example:8080"
          wrong={values.origin !== "" && wrong.origin}
          required
        />
      )}
      <ChoiceField
        label="Hash publication"
        value={values.hashes}
        onChange={(hashes) => change({ hashes })}
        options={[
          ["all", "All files"],
          ["tagged", "Files that match a pattern"],
          ["none", "Disabled", "Files are served without content information."],
        ]}
      />
      {values.hashes === "tagged" && (
        <TextField
          label="File patterns"
          value={values.tagged}
          onChange={(tagged) => change({ tagged })}
          placeholder="*.iso, updates/*"
          wrong={wrong.tagged}
          required
        />
      )}
      <TextField
        label="Allowed networks"
        value={values.networks}
        onChange={(networks) => change({ networks })}
        placeholder="10.0.0.0/8"
        wrong={wrong.networks}
        help="Leave empty to allow any network."
      />
      {values.from === "directory" && (
        <CheckField
          label="Ignore letter case in file names"
          value={values.ignoreCase}
          onChange={(ignoreCase) => change({ ignoreCase })}
          help="For Windows clients, and for files copied from a Windows server."
        />
      )}
      {values.from === "directory" && (
        <CheckField
          label="Ignore ACLs"
          value={values.ignoreAcls}
          onChange={(ignoreAcls) => change({ ignoreAcls })}
          help="Serve files that a Windows or POSIX ACL restricts to every reader of this content. By default, they are withheld."
        />
      )}
      {values.from === "directory" && (
        <Rows
          one="Account"
          rows={values.accounts}
          onChange={(accounts) => change({ accounts })}
          fresh={{ user: "", password: "" }}
          fields={({ user, password }, change) => (
            <>
              <TextField
                label="User name"
                value={user}
                onChange={(user) => change({ user })}
                wrong={/:/.test(user) && "The user name cannot contain a colon."}
                autoComplete="off"
                required
              />
              <TextField
                label="Password"
                type="password"
                value={password}
                onChange={(password) => change({ password })}
                wrong={wrongPassword(password)}
                help={known.includes(user) ? "Leave empty to keep the password." : "At least 12 characters."}
                autoComplete="new-password"
              />
            </>
          )}
        />
      )}
      {values.from === "directory" && (
        <ShareFields values={values.share} context={share} onChange={(share) => change({ share })} />
      )}
    </>
  );
}
