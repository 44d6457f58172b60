/** What this host publishes for branches, where, and for whom. */

import { Button, Card, CardBody, CardTitle, Stack, StackItem } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Ask, FormDialog, type Question } from "../../parts/dialog";
import { Facts } from "../../parts/facts";
import { TextField } from "../../parts/fields";
import { Listing } from "../../parts/listing";
import { useMay } from "../../parts/session";
import { isAbout, TaskProgress } from "../../parts/task";
import { Theirs } from "../../parts/theirs";
import { Answered, Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";
import { isListen, listensOf } from "../../parts/words";
import { AddContent, ChangeContent } from "./content";
import { WritePackage } from "./package";
import { Proof } from "./proof";
import { useBranchEdit } from "./settings";
import { SmbServer } from "./smb";

type Content = Schemas["PublishedContent"];

export default function Published() {
  const settings = api.useQuery("get", "/api/v1/branch/settings");
  const administrator = useMay("administrator");
  const [adding, setAdding] = useState(false);
  const { content: contents = [], publish, smb } = settings.data?.settings ?? {};
  return (
    <View
      title="Content server"
      about="Serve files over HTTP, HTTPS and SMB with content information for BranchCache clients."
      actions={administrator && settings.data && <Button onClick={() => setAdding(true)}>Add content</Button>}
    >
      <Answered of={settings}>
        {(settings) => (
          <Stack hasGutter>
            <StackItem>
              <Contents contents={settings.settings.content ?? []} smb={smb} />
            </StackItem>
            <Work />
            <StackItem>
              <Addresses settings={settings} />
            </StackItem>
            <StackItem>
              <SmbServer settings={settings} />
            </StackItem>
            {administrator && contents.length > 0 && (
              <StackItem>
                <Card>
                  <CardTitle component="h2">Preload a branch</CardTitle>
                  <CardBody>
                    Export content to a package and import it in the branch to fill the cache without using the WAN
                    link.
                    <div className="below">
                      <WritePackage contents={contents} />
                    </div>
                  </CardBody>
                </Card>
              </StackItem>
            )}
            {administrator && (
              <StackItem>
                <Proof />
              </StackItem>
            )}
          </Stack>
        )}
      </Answered>
      {adding && (
        <AddContent
          contents={contents}
          smb={smb}
          isFirst={!publish?.listen?.length && !publish?.listen_tls?.length}
          onClose={() => setAdding(false)}
        />
      )}
    </View>
  );
}

const SHARED: Record<Schemas["Hashed"], string> = { all: "All files", tagged: "", none: "Disabled" };

function shareLabel(
  { name, tagged, encrypt }: Schemas["BranchShare"],
  publication: Schemas["HashPublication"] = "all",
) {
  const hashes = publication === "all" || (publication === "tagged" && tagged);
  const notes = [tagged && "tagged", encrypt && "encrypted", !hashes && "no hashes"].filter(Boolean).join(", ");
  return notes ? `${name} (${notes})` : name;
}

function aclLabel({ path, origin, ignore_acls }: Content, status?: Schemas["BranchStatus"]) {
  if (origin) return "Not applicable";
  if (!status) return "Unknown";
  const found = status.restricted?.find((count) => count.path === path);
  if (!found) return ignore_acls ? "None (ACLs ignored)" : "None";
  const files = `${found.files} ${found.files === 1 ? "file" : "files"}`;
  const folders = found.directories ? `, ${found.directories} ${found.directories === 1 ? "folder" : "folders"}` : "";
  return `${files}${folders} ${found.served ? "served (ACLs ignored)" : "withheld"}${found.counting ? ", still counting" : ""}`;
}

/** With the last content its addresses go, too. */
const removal = ({ path, directory, share }: Content, isLast: boolean): Question => ({
  title: `Remove content ${path}?`,
  lost: `This URL path ${share ? `and the share ${share.name} are` : "is"} no longer served. ${directory ? "The directory" : "The origin server"} is not changed.`,
  act: "Remove",
  done: `Content ${path} removed`,
  work: async () => {
    const params = { path: { content: path } };
    const { generation } = await answerOf(client.DELETE("/api/v1/branch/contents/{content}", { params }));
    const expect = { params: { query: { expect: generation } } };
    if (isLast) await answerOf(client.PATCH("/api/v1/branch/settings", { ...expect, body: { publish: {} } }));
  },
});

function Contents({ contents, smb }: { contents: Content[]; smb?: Schemas["BranchSmb"] }) {
  const operator = useMay("operator");
  const administrator = useMay("administrator");
  const act = useAct();
  const status = api.useQuery("get", "/api/v1/branch", {}, { refetchInterval: 5000 });
  const [changing, setChanging] = useState<Content>();
  const [question, setQuestion] = useState<Question>();
  const hash = ({ path }: Content) =>
    act(`Generating hashes for ${path}`, () => answerOf(client.POST("/api/v1/branch/publish", { body: { path } })));
  return (
    <>
      <Listing
        label="content"
        rows={contents}
        keyOf={({ path }) => path}
        columns={[
          { title: "URL path", by: ({ path }) => path, cell: ({ path }) => <span className="exact">{path}</span> },
          { title: "Source", cell: ({ directory, origin }) => <span className="exact">{directory ?? origin}</span> },
          {
            title: "SMB share",
            cell: ({ share }) => (share ? shareLabel(share, smb?.hash_publication) : "Not shared"),
          },
          { title: "Hash publication", cell: ({ hashes, tagged }) => SHARED[hashes] || tagged?.join(", ") },
          {
            title: "Allowed users",
            cell: ({ account = [], origin, share }) =>
              origin
                ? "Set by the origin server"
                : [...account.map(({ user }) => user), ...(share?.groups ?? [])].join(", ") || "Anyone",
          },
          { title: "Allowed networks", cell: ({ networks }) => networks?.join(", ") || "Any" },
          { title: "Restricted by ACL", cell: (content) => aclLabel(content, status.data) },
        ]}
        actions={(content) => [
          ...(operator && content.hashes !== "none"
            ? [{ title: "Generate hashes", onClick: () => void hash(content) }]
            : []),
          ...(administrator
            ? [
                { title: "Edit", onClick: () => setChanging(content) },
                {
                  title: "Remove",
                  isDanger: true,
                  onClick: () => setQuestion(removal(content, contents.length === 1)),
                },
              ]
            : []),
        ]}
        empty="Add a directory or an origin web server to serve its content."
      />
      {changing && (
        <ChangeContent content={changing} smb={smb} contents={contents} onClose={() => setChanging(undefined)} />
      )}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </>
  );
}

/** Hashes that are being made, whoever has asked for them, and those that were not. */
function Work() {
  const tasks = api.useQuery("get", "/api/v1/tasks", {}, { refetchInterval: 1000 });
  const operator = useMay("operator");
  const act = useAct();
  const cancel = ({ id, what }: Schemas["Task"]) =>
    act(`Canceled: ${what}`, () => answerOf(client.DELETE("/api/v1/tasks/{id}", { params: { path: { id } } })));
  const own = (tasks.data ?? []).filter((task) => isAbout(task, "content"));
  const shown = own.filter((task) => task.state === "running" || (task.state === "failed" && task === own.at(-1)));
  return shown.map((task) => (
    <StackItem key={task.id}>
      {task.state === "failed" ? (
        <Trouble error={task.problem} />
      ) : (
        <>
          <TaskProgress task={task} />
          {operator && (
            <Button variant="link" isInline onClick={() => void cancel(task)}>
              Cancel
            </Button>
          )}
        </>
      )}
    </StackItem>
  ));
}

function Addresses({ settings }: { settings: Schemas["BranchSettings"] }) {
  const administrator = useMay("administrator");
  const [changing, setChanging] = useState(false);
  const { listen, listen_tls } = settings.settings.publish;
  return (
    <Card>
      <CardTitle component="h2">Listen addresses</CardTitle>
      <CardBody>
        <Facts
          columns="2Col"
          facts={[
            ["HTTP", listen?.join(", ") || "None"],
            ["HTTPS", listen_tls?.join(", ") || "None"],
          ]}
        />
        {administrator && (
          <Button variant="secondary" className="below" onClick={() => setChanging(true)}>
            Edit addresses
          </Button>
        )}
        {changing && <ChangeAddresses settings={settings} onClose={() => setChanging(false)} />}
      </CardBody>
    </Card>
  );
}

function ChangeAddresses({ settings, onClose }: { settings: Schemas["BranchSettings"]; onClose: () => void }) {
  const { publish } = settings.settings;
  const [plain, setPlain] = useState(publish.listen?.join(", ") ?? "");
  const [tls, setTls] = useState(publish.listen_tls?.join(", ") ?? "");
  const listen = listensOf(plain, 80);
  const listen_tls = listensOf(tls, 443);
  const edit = useBranchEdit(
    settings,
    ({ publish }) => publish,
    () => ({ publish: { listen, listen_tls } }),
  );
  const wrong = (addresses: string[]) =>
    !addresses.every(isListen) && "Enter a port or an address with a port, such as 80 or 10.0.0.1:8080.";
  return (
    <FormDialog
      title="Edit listen addresses"
      about="Ports, or addresses with ports, separated by commas."
      save="Save"
      wrong={Boolean(wrong(listen) || wrong(listen_tls))}
      onSave={edit.submit}
      onClose={onClose}
    >
      <TextField label="HTTP" value={plain} onChange={setPlain} wrong={wrong(listen)} placeholder="80" />
      <TextField label="HTTPS" value={tls} onChange={setTls} wrong={wrong(listen_tls)} placeholder="443" />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}
