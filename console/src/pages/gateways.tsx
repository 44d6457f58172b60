/** The Ceph gateway group: its gateways, and the owner and paths of each RBD device. */

import { Alert, Button, Label, Stack } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { useState } from "react";
import { Link } from "wouter";
import { client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { withCode } from "../parts/code";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { Facts } from "../parts/facts";
import { SelectField } from "../parts/fields";
import { useGateways } from "../parts/gateways";
import { labelOf } from "../parts/labels";
import { Listing } from "../parts/listing";
import { ShownOnce } from "../parts/secret";
import { Section } from "../parts/section";
import { useMay } from "../parts/session";
import { Answered, Nothing, Trouble } from "../parts/trouble";
import { View } from "../parts/view";
import { Membership } from "./gateways/membership";

type Group = Schemas["GroupInfo"];
type Gateway = Schemas["GatewayInfo"];
type Lun = Schemas["OwnerInfo"];

export default function Gateways() {
  const group = useGateways();
  const administrator = useMay("administrator");
  return (
    <View
      title="Ceph gateways"
      about="One gateway owns each RBD device. The other gateways forward commands to the owner."
      actions={administrator && group.data !== undefined && <Membership group={group.data} />}
    >
      {/* The last response would show a dead gateway as up. */}
      {group.error ? (
        <Trouble error={group.error} />
      ) : (
        <Answered of={group}>{(group) => (group ? <Status group={group} /> : <NoCeph />)}</Answered>
      )}
    </View>
  );
}

const NoCeph = () => (
  <Nothing title="This host does not use Ceph">
    Create an RBD device on the Devices page. For high availability, create or join a gateway group.
  </Nothing>
);

const Status = ({ group }: { group: Group }) => (
  <Stack hasGutter>
    {group.ceph_error && (
      <Alert
        isInline
        component="h2"
        variant="danger"
        title="This gateway cannot use Ceph, so the lists may be out of date"
      >
        {withCode(group.ceph_error)}
      </Alert>
    )}
    <Section title={`This gateway: ${group.name}`}>
      <Facts
        facts={[
          ["Ceph write latency", !group.ceph_error && `${(group.ceph_latency_us / 1000).toFixed(1)} ms`],
          ["Takeovers since start", group.takeovers],
          ["Commands forwarded since start", group.forwarded_commands],
        ]}
      />
    </Section>
    <Section title="Gateways">
      <Members group={group} />
    </Section>
    <Section title="Owners and paths">
      <Owners group={group} />
    </Section>
    {group.gateways.some(({ addresses }) => addresses.length > 0) && <RecoveryKey />}
  </Stack>
);

function RecoveryKey() {
  const administrator = useMay("administrator");
  const [asking, setAsking] = useState(false);
  const [key, setKey] = useState<string>();
  if (!administrator) return null;
  const question = {
    title: "Create a recovery key?",
    lost: "The previous recovery key and all join tokens stop working.",
    act: "Create",
    done: "Recovery key created",
    work: async () => setKey((await answerOf(client.POST("/api/v1/gateway-group/recovery-key"))).token),
  };
  const create = (
    <Button variant="secondary" onClick={() => setAsking(true)}>
      Create recovery key
    </Button>
  );
  return (
    <Section title="Recovery key" actions={create}>
      <p>The key rebuilds the group after all gateways are lost. Keep it like a password, and not on a gateway.</p>
      {key && <ShownOnce title="New recovery key" secret={key} onClose={() => setKey(undefined)} />}
      {asking && <Ask question={question} onClose={() => setAsking(false)} />}
    </Section>
  );
}

function State({ group, gateway: { up, linked, drained } }: { group: Group; gateway: Gateway }) {
  if (group.ceph_error) return <Label>Unknown</Label>;
  if (!up) return <Label status="danger">{drained ? "Down, drained" : "Down"}</Label>;
  if (!linked) return <Label status="warning">No peer link</Label>;
  return drained ? <Label status="warning">Drained</Label> : <Label status="success">Up</Label>;
}

const lines = (texts: string[]) => texts.map((text) => <div key={text}>{text}</div>);

function Members({ group }: { group: Group }) {
  const operator = useMay("operator");
  const administrator = useMay("administrator");
  const act = useAct();
  const [question, setQuestion] = useState<Question>();
  const actions = ({ name, up, drained }: Gateway): IAction[] => {
    const at = { params: { path: { gateway: name } } };
    const drain = () => answerOf(client.POST("/api/v1/gateways/{gateway}/drain", at));
    const resume = () => answerOf(client.POST("/api/v1/gateways/{gateway}/resume", at));
    const removal = {
      title: `Remove gateway ${name} from the group?`,
      lost: "Discovery no longer lists the gateway's portals. No data is lost.",
      act: "Remove",
      done: `Gateway ${name} removed`,
      work: () => answerOf(client.DELETE("/api/v1/gateways/{gateway}", at)),
    };
    return [
      drained
        ? { title: "Resume", onClick: () => void act(`Gateway ${name} resumed`, resume) }
        : { title: "Drain", onClick: () => void act(`Gateway ${name} drained`, drain) },
      ...(administrator && !up ? [{ title: "Remove", isDanger: true, onClick: () => setQuestion(removal) }] : []),
    ];
  };
  return (
    <>
      <Listing
        label="gateways"
        rows={group.gateways}
        keyOf={({ name }) => name}
        columns={[
          { title: "Name", cell: ({ name }) => name },
          { title: "Status", cell: (gateway) => <State group={group} gateway={gateway} /> },
          { title: "Portals", cell: ({ portals }) => lines(portals) },
          { title: "Peer link", cell: ({ addresses }) => lines(addresses) },
          { title: "Owned devices", cell: ({ luns }) => luns },
          { title: "Sessions", cell: ({ sessions }) => sessions },
          { title: "Version", cell: ({ version }) => version },
        ]}
        actions={operator ? actions : undefined}
        empty="The gateway has not read the group from Ceph yet."
      />
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </>
  );
}

/** The ALUA state through a gateway. For another gateway, it follows from the ownership and this gateway's own path. */
function pathOf(group: Group, lun: Lun, gateway: Gateway): string {
  if (gateway.name === group.name) return labelOf(lun.path);
  if (group.ceph_error) return "Unknown";
  if (!gateway.up) return "Down";
  if (!gateway.linked || !lun.path.startsWith("active")) return "Unknown";
  return labelOf(gateway.name === lun.owner ? "active-optimized" : "active-non-optimized");
}

function Owners({ group }: { group: Group }) {
  const operator = useMay("operator");
  const [moving, setMoving] = useState<Lun>();
  return (
    <>
      <Listing
        label="RBD devices"
        rows={group.luns}
        keyOf={({ device }) => device}
        columns={[
          {
            title: "Device",
            by: ({ device }) => device,
            cell: ({ device }) => <Link href={`~/devices/${encodeURIComponent(device)}`}>{device}</Link>,
          },
          {
            title: "Owner",
            by: ({ owner }) => owner ?? "",
            cell: ({ owner }) => owner ?? <Label status="danger">None</Label>,
          },
          { title: "Preferred owner", cell: ({ preferred }) => preferred ?? "Automatic" },
          {
            title: "Paths",
            cell: (lun) => (
              <>
                {lines(group.gateways.map((gateway) => `${gateway.name}: ${pathOf(group, lun, gateway)}`))}
                {lun.error && <p className="subtle">{withCode(lun.error)}</p>}
              </>
            ),
          },
        ]}
        actions={operator ? (lun) => [{ title: "Move", onClick: () => setMoving(lun) }] : undefined}
        empty="Create a device of the type Ceph RBD on the Devices page."
      />
      {moving && <Move group={group} lun={moving} onClose={() => setMoving(undefined)} />}
    </>
  );
}

function Move({ group, lun: { device, owner }, onClose }: { group: Group; lun: Lun; onClose: () => void }) {
  const names = group.gateways.filter(({ up, drained }) => up && !drained).map(({ name }) => name);
  const [gateway, setGateway] = useState(names.find((name) => name !== owner) ?? "");
  const request = { params: { path: { device } }, body: { gateway: gateway || undefined } };
  const save = () => answerOf(client.PUT("/api/v1/devices/{device}/owner", request));
  return (
    <FormDialog title={`Move device ${device}`} save="Move" onSave={save} onClose={onClose}>
      <SelectField
        label="Gateway"
        value={gateway}
        onChange={setGateway}
        options={[...names.map((name) => [name, name] as const), ["", "Automatic"]]}
        help="I/O pauses briefly. After a failure or a drain, the device returns to this gateway."
      />
    </FormDialog>
  );
}
