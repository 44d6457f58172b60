/** What this host attaches from other targets, and the disks that it has. */

import { Button, Card, CardBody, CardTitle, Content, Label, Stack, StackItem } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { useState } from "react";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { Commands } from "../parts/commands";
import { contentsOf } from "../parts/contents";
import { Details } from "../parts/details";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { CheckField, SelectField, TextField } from "../parts/fields";
import { completed, useDialog } from "../parts/job";
import { labelOf } from "../parts/labels";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { followed, type Task, TaskProgress } from "../parts/task";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, portalOf } from "../parts/words";

type Attachment = Schemas["AttachmentView"];
type Disk = Schemas["Disk"];

export default function Disks() {
  const attachments = api.useQuery("get", "/api/v1/initiator/attachments", {}, { refetchInterval: 5000 });
  const disks = api.useQuery("get", "/api/v1/disks");
  const initiator = api.useQuery("get", "/api/v1/initiator");
  const operator = useMay("operator");
  const [connecting, setConnecting] = useState(false);
  const [initializing, setInitializing] = useState<Disk>();
  const name = initiator.data?.name;
  return (
    <View
      title="Initiator and disks"
      about={
        name ? (
          <>
            Initiator name of this host: <span className="exact">{name}</span>
          </>
        ) : (
          "Connect this host to iSCSI targets and manage its disks."
        )
      }
      actions={operator && <Button onClick={() => setConnecting(true)}>Connect to target</Button>}
    >
      <Stack hasGutter>
        <StackItem>
          <Card>
            <CardTitle component="h2">Attached LUNs</CardTitle>
            <CardBody>
              <Answered of={attachments}>{(attachments) => <Attachments attachments={attachments} />}</Answered>
            </CardBody>
          </Card>
        </StackItem>
        <StackItem>
          <Card>
            <CardTitle component="h2">Disks on this host</CardTitle>
            <CardBody>
              <Answered of={disks}>{(disks) => <Local disks={disks} onInitialize={setInitializing} />}</Answered>
            </CardBody>
          </Card>
        </StackItem>
      </Stack>
      {connecting && <Connect onClose={() => setConnecting(false)} />}
      {initializing && <Initialize disk={initializing} onClose={() => setInitializing(undefined)} />}
    </View>
  );
}

function Attachments({ attachments }: { attachments: Attachment[] }) {
  const operator = useMay("operator");
  const act = useAct();
  const [question, setQuestion] = useState<Question>();
  const actions = ({ attachment: { id }, status }: Attachment): IAction[] => {
    const disk = { params: { path: { disk: id } } };
    const offline = {
      title: `Take ${id} offline?`,
      lost: "Applications lose access to the disk. Unmount its file systems first.",
      act: "Take offline",
      done: `${id} is offline`,
      work: () => answerOf(client.POST("/api/v1/disks/{disk}/offline", disk)),
    };
    const away = {
      title: `Disconnect ${id}?`,
      lost: "The disk is removed from this host. Its data remains on the target.",
      act: "Disconnect",
      done: `${id} disconnected`,
      work: () =>
        answerOf(client.DELETE("/api/v1/initiator/attachments/{attachment}", { params: { path: { attachment: id } } })),
    };
    const online = () => act(`${id} is online`, () => answerOf(client.POST("/api/v1/disks/{disk}/online", disk)));
    return [
      status?.state === "online"
        ? { title: "Take offline", onClick: () => setQuestion(offline) }
        : { title: "Bring online", onClick: () => void online() },
      { title: "Disconnect", isDanger: true, onClick: () => setQuestion(away) },
    ];
  };
  return (
    <>
      <Listing
        label="attached LUNs"
        rows={attachments}
        keyOf={({ attachment }) => attachment.id}
        columns={[
          { title: "Name", by: ({ attachment }) => attachment.id, cell: ({ attachment }) => attachment.id },
          { title: "Status", cell: ({ status }) => <State status={status} /> },
          { title: "Device", cell: ({ status }) => status?.device ?? status?.nbd ?? "None" },
          { title: "Target", cell: ({ attachment }) => <span className="exact">{attachment.target}</span> },
          { title: "LUN", cell: ({ attachment }) => attachment.lun },
          {
            title: "Paths",
            cell: ({ status, attachment }) =>
              `${status?.paths?.filter((path) => path.ready).length ?? 0} of ${attachment.portals.length}`,
          },
        ]}
        actions={(attachment) => (operator ? actions(attachment) : [])}
        empty="Connect to a target to use its LUNs as disks on this host."
      />
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </>
  );
}

function State({ status }: { status: Attachment["status"] }) {
  if (!status) return <Label>Unknown</Label>;
  return (
    <>
      <Label color={status.state === "online" ? "green" : status.state === "offline" ? "grey" : "orange"}>
        {labelOf(status.state)}
      </Label>
      <Details lines={[status.reason, status.next_step && `What to do: ${status.next_step}`]} />
    </>
  );
}

function Local({ disks, onInitialize }: { disks: Disk[]; onInitialize: (disk: Disk) => void }) {
  const administrator = useMay("administrator");
  const used = (disk: Disk) => [...disk.mounts.map((mount) => mount.at), ...disk.holders].join(", ");
  const act = useAct();
  const { dialog, ask } = useDialog();
  const actions = (disk: Disk): IAction[] => {
    const params = { path: { disk: disk.name } };
    const rescan = () => answerOf(client.POST("/api/v1/disks/{disk}/rescan", { params }));
    const serial = disk.serial || disk.name;
    const wipe = {
      title: `Wipe ${disk.path}?`,
      lost: "Its partition table and file system signatures are erased, and its data is lost.",
      act: "Wipe",
      done: `${disk.path} wiped`,
      type: serial,
      work: () =>
        completed(
          client.POST("/api/v1/disks/{disk}/wipe", { params, body: { destroy_data: serial, expect_size: disk.size } }),
        ),
    };
    const erasing = [
      { title: "Initialize", isDanger: true, onClick: () => onInitialize(disk) },
      { title: wipe.act, isDanger: true, onClick: () => ask(wipe) },
    ];
    return [
      { title: "Rescan size", onClick: () => void act(`${disk.path} rescanned`, rescan) },
      ...(used(disk) || disk.read_only ? [] : erasing),
    ];
  };
  return (
    <>
      <Listing
        label="disks"
        rows={disks}
        keyOf={(disk) => disk.name}
        columns={[
          { title: "Disk", by: (disk) => disk.name, cell: (disk) => disk.path },
          { title: "Size", by: (disk) => disk.size, cell: (disk) => bytes(disk.size) },
          { title: "Model", by: (disk) => disk.model, cell: (disk) => disk.model },
          { title: "Type", by: (disk) => disk.kind, cell: (disk) => labelOf(disk.kind) },
          {
            title: "Contents",
            cell: (disk) => (
              <>
                {contentsOf(disk) ?? "Empty"}
                <Details lines={[disk.unread]} />
              </>
            ),
          },
          { title: "Used by", cell: (disk) => <span className="details">{used(disk)}</span> },
        ]}
        actions={administrator ? actions : undefined}
        empty="No block devices were found on this host."
      />
      {dialog}
    </>
  );
}

function Initialize({ disk, onClose }: { disk: Disk; onClose: () => void }) {
  const [system, setSystem] = useState<Schemas["FileSystem"]>("ext4");
  const [label, setLabel] = useState("");
  const [typed, setTyped] = useState("");
  const [task, setTask] = useState<Task>();
  const contents = contentsOf(disk);
  const blank = contents === undefined;
  const word = disk.serial || disk.name;
  const made = task?.initialized;
  const save = async () => {
    if (made) return true;
    const body = {
      file_system: system,
      expect_size: disk.size,
      ...(label && { label }),
      ...(!blank && { destroy_data: typed }),
    };
    const begun = await answerOf(
      client.POST("/api/v1/disks/{disk}/initialize", { params: { path: { disk: disk.name } }, body }),
    );
    await followed(begun, setTask);
    // The dialog says where it is.
    return false;
  };
  if (made) {
    return (
      <FormDialog title={`${disk.path} is initialized`} save="Done" done onSave={save} onClose={onClose}>
        <Content component="p">
          The file system is on <span className="exact">{made.partition}</span>. To mount it now and at every boot, run:
        </Content>
        <Commands about="to mount the file system">
          {[
            "mkdir -p /srv/data",
            `echo 'UUID=${made.uuid} /srv/data ${made.file_system} nofail,_netdev 0 2' >> /etc/fstab`,
            "mount /srv/data",
          ].join("\n")}
        </Commands>
      </FormDialog>
    );
  }
  return (
    <FormDialog
      title={`Initialize ${disk.path}`}
      about={blank ? "The disk is empty." : `All data on the disk will be erased. Current contents: ${contents}.`}
      save={blank ? "Initialize" : "Erase and initialize"}
      wrong={!blank && typed !== word}
      onSave={save}
      onClose={onClose}
    >
      <SelectField
        label="File system"
        value={system}
        onChange={(system) => setSystem(system as typeof system & Schemas["FileSystem"])}
        options={[
          ["ext4", "ext4"],
          ["xfs", "XFS"],
        ]}
      />
      <TextField label="Label" value={label} onChange={setLabel} />
      {!blank && <TextField label={`Type ${word} to confirm`} value={typed} onChange={setTyped} required />}
      {task && <TaskProgress task={task} />}
    </FormDialog>
  );
}

function Connect({ onClose }: { onClose: () => void }) {
  const [portal, setPortal] = useState("");
  const [user, setUser] = useState("");
  const [secret, setSecret] = useState("");
  const [found, setFound] = useState<Schemas["TargetFound"][]>();
  const [target, setTarget] = useState("");
  const [all, setAll] = useState(false);
  const address = portalOf(portal);
  const chap = user ? { chap: { user, secret } } : {};
  const save = async () => {
    if (!found) {
      const { targets, problems } = await answerOf(
        client.POST("/api/v1/initiator/discover", { body: { address, ...chap, luns: false } }),
      );
      if (!targets.length)
        throw (
          problems?.[0] ?? {
            code: "not-found",
            what: `No targets were discovered at ${address}`,
            next_step: "Check that the target's access rules allow this host's initiator name.",
          }
        );
      setFound(targets);
      setTarget(targets[0]?.name ?? "");
      // The dialog goes on with what was found.
      return false;
    }
    const portals = found.find((each) => each.name === target)?.portals ?? [address];
    await answerOf(
      client.POST("/api/v1/initiator/attachments", { body: { target, portals, lun: all ? "all" : "only", ...chap } }),
    );
    return true;
  };
  return (
    <FormDialog
      title="Connect to target"
      save={found ? "Connect" : "Discover targets"}
      wrong={!portal || (Boolean(user) && !secret)}
      onSave={save}
      onClose={onClose}
    >
      <TextField
        label="Portal"
        value={portal}
        onChange={(portal) => {
          setPortal(portal);
          setFound(undefined);
        }}
        placeholder="10.0.0.1"
        help="IP address and optional port. The default port is 3260."
        required
      />
      <TextField
        label="CHAP user name"
        value={user}
        onChange={setUser}
        autoComplete="off"
        help="Leave empty if the target does not require authentication."
      />
      {user && (
        <TextField
          label="CHAP secret"
          type="password"
          value={secret}
          onChange={setSecret}
          autoComplete="off"
          required
        />
      )}
      {found && (
        <>
          <SelectField
            label="Target"
            value={target}
            onChange={setTarget}
            options={found.map(({ name }) => [name, name] as const)}
          />
          <CheckField
            label="Attach all LUNs"
            help="Required if the target has more than one LUN."
            value={all}
            onChange={setAll}
          />
        </>
      )}
    </FormDialog>
  );
}
