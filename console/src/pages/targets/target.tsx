/** One target: its LUNs, who may use it, and how. */

import { Alert, Button, Card, CardBody, CardTitle, Stack, StackItem } from "@patternfly/react-core";
import { useState } from "react";
import { Link, useLocation } from "wouter";
import { api, client, isLocal, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { Ask, FormDialog, type Question } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { Facts as Table } from "../../parts/facts";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { InitiatorGuide } from "../../parts/guide";
import { labelOf } from "../../parts/labels";
import { Listing } from "../../parts/listing";
import { useMay } from "../../parts/session";
import { Theirs } from "../../parts/theirs";
import { Answered } from "../../parts/trouble";
import { View } from "../../parts/view";
import { portalOf, some } from "../../parts/words";
import { removal } from "../targets";
import { ClusterUse } from "./cluster-use";
import { RedirectField, waysOf } from "./redirect";

type Target = Schemas["TargetView"];

export function TargetPage({ name }: { name: string }) {
  const target = api.useQuery("get", "/api/v1/targets/{target}", { params: { path: { target: name } } });
  return <Answered of={target}>{(target) => <One target={target} />}</Answered>;
}

function One({ target }: { target: Target }) {
  const operator = useMay("operator");
  const [, go] = useLocation();
  const [open, setOpen] = useState<"edit" | "lun">();
  const [question, setQuestion] = useState<Question>();
  const remove = () => {
    const question = removal(target);
    setQuestion({ ...question, work: () => question.work().then(() => go("/")) });
  };
  const actions = operator && (
    <>
      <Button variant="secondary" onClick={() => setOpen("edit")}>
        Edit
      </Button>
      <Button variant="danger" onClick={remove}>
        Delete
      </Button>
    </>
  );
  const close = () => setOpen(undefined);
  return (
    <View title={target.alias ?? target.name} about={<Link href="/">All targets</Link>} actions={actions}>
      <Stack hasGutter>
        <StackItem>
          <Facts target={target} />
        </StackItem>
        <StackItem>
          <Luns target={target} onAdd={() => setOpen("lun")} onAsk={setQuestion} />
        </StackItem>
        <StackItem>
          <Paths target={target} />
        </StackItem>
        <StackItem>
          <Card>
            <CardTitle component="h2">How to connect</CardTitle>
            <CardBody>
              <Guide target={target} />
            </CardBody>
          </Card>
        </StackItem>
      </Stack>
      {open === "edit" && <Change target={target} onClose={close} />}
      {open === "lun" && <AddLun target={target} onClose={close} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

function Facts({ target }: { target: Target }) {
  const facts: [string, React.ReactNode][] = [
    [
      "IQN",
      <span key="name" className="exact">
        {target.name}
      </span>,
    ],
    ["Multiple initiators", target.allow_multiple ? "Allowed" : "Not allowed"],
    [
      "Authentication",
      target.authentication.accounts?.length ? `CHAP: ${target.authentication.accounts.join(", ")}` : "None",
    ],
    ["Portals", target.portals?.length ? target.portals.join(", ") : "All"],
    [
      "Session limits",
      `${some(target.max_connections ?? 1, "connection")}, error recovery level ${target.error_recovery_level ?? 0}`,
    ],
    ["Redirect", waysOf(target.redirect)],
    ["Sessions", target.sessions],
    [
      "Access rules",
      <Link key="access" href={`~/access/${encodeURIComponent(target.name)}`}>
        {target.access?.length ?? 0}
      </Link>,
    ],
  ];
  return <Table facts={facts} />;
}

function Luns({ target, onAdd, onAsk }: { target: Target; onAdd: () => void; onAsk: (question: Question) => void }) {
  const operator = useMay("operator");
  const removal = (lun: Schemas["Lun"]): Question => ({
    title: `Remove LUN ${lun.number}?`,
    lost: (
      <>
        <ClusterUse devices={[lun.device]} />
        <p>Initiators lose access to the LUN immediately. Device {lun.device} and its data are kept.</p>
      </>
    ),
    act: "Remove",
    done: `LUN ${lun.number} removed`,
    work: () =>
      answerOf(
        client.DELETE("/api/v1/targets/{target}/luns/{number}", {
          params: { path: { target: target.name, number: lun.number } },
        }),
      ),
  });
  const protection = ({ number, read_only }: { number: number; read_only?: boolean }) => {
    const request = { params: { path: { target: target.name, number } }, body: { read_only: !read_only } };
    const act = read_only ? "Allow writes" : "Make read-only";
    const lost = read_only ? "Initiators can then change its data." : "All writes to it fail from then on.";
    const work = () => answerOf(client.PATCH("/api/v1/targets/{target}/luns/{number}", request));
    return {
      title: act,
      onClick: () => onAsk({ title: `Change LUN ${number}?`, lost, act, done: `LUN ${number} changed`, work }),
    };
  };
  return (
    <Card>
      <CardTitle component="h2">LUNs</CardTitle>
      <CardBody>
        <Listing
          label="LUNs"
          rows={target.lun ?? []}
          keyOf={(lun) => lun.number}
          columns={[
            { title: "LUN", by: (lun) => lun.number, cell: (lun) => lun.number },
            {
              title: "Device",
              by: (lun) => lun.device,
              cell: (lun) => <Link href={`~/devices/${encodeURIComponent(lun.device)}`}>{lun.device}</Link>,
            },
            { title: "Access", cell: (lun) => (lun.read_only ? "Read-only" : "Read/write") },
          ]}
          actions={(lun) =>
            operator ? [protection(lun), { title: "Remove", isDanger: true, onClick: () => onAsk(removal(lun)) }] : []
          }
          empty="Add a LUN to present a device to initiators."
        />
        {operator && (
          <Button variant="secondary" className="below" onClick={onAdd}>
            Add LUN
          </Button>
        )}
      </CardBody>
    </Card>
  );
}

type Group = Schemas["PortalGroup"];

const STATES: (readonly [Schemas["AccessState"], string])[] = [
  ["active-optimized", "Active/optimized: the primary path"],
  ["active-non-optimized", "Active/non-optimized: used if no optimized path is available"],
  ["standby", "Standby: no I/O until the path becomes active"],
  ["unavailable", "Unavailable: initiators use other paths"],
  ["offline", "Offline: out of service"],
  ["transitioning", "Transitioning: initiators wait"],
];

/** How initiators use the target through each portal group, where there are several. */
function Paths({ target }: { target: Target }) {
  const operator = useMay("operator");
  const [changing, setChanging] = useState<Group>();
  const answers = ({ name }: { name: string }) => !target.portals?.length || target.portals.includes(name);
  const portals = (api.useQuery("get", "/api/v1/portals").data ?? []).filter(answers);
  const tags = [...new Set(portals.map((portal) => portal.group))].sort((a, b) => a - b);
  if (target.shared)
    return (
      <p>
        All <Link href="~/gateways">Ceph gateways</Link> serve this target. The path states follow the owner of each
        LUN.
      </p>
    );
  if (tags.length < 2) return null;
  const groups = tags.map((tag): Group => {
    const said = target.group?.find((group) => group.tag === tag);
    return said ?? { tag, state: "active-optimized" };
  });
  return (
    <Card>
      <CardTitle component="h2">Paths (ALUA)</CardTitle>
      <CardBody>
        <Listing
          label="portal groups"
          rows={groups}
          keyOf={(group) => group.tag}
          columns={[
            { title: "Portal group", by: (group) => group.tag, cell: (group) => group.tag },
            {
              title: "Portals",
              cell: ({ tag }) =>
                portals
                  .filter((portal) => portal.group === tag)
                  .map(({ name }) => name)
                  .join(", "),
            },
            {
              title: "Access state",
              cell: ({ state, preferred }) =>
                `${labelOf(state ?? "active-optimized")}${preferred ? ", preferred" : ""}`,
            },
          ]}
          actions={(group) => (operator ? [{ title: "Edit", onClick: () => setChanging(group) }] : [])}
          empty="The target is not available on any portal."
        />
        {changing && <ChangeGroup target={target} group={changing} onClose={() => setChanging(undefined)} />}
      </CardBody>
    </Card>
  );
}

function ChangeGroup({ target, group: before, onClose }: { target: Target; group: Group; onClose: () => void }) {
  const [group, setGroup] = useState(before);
  const params = { path: { target: target.name } };
  const save = () => answerOf(client.PATCH("/api/v1/targets/{target}", { params, body: { group } }));
  return (
    <FormDialog title={`Edit portal group ${group.tag}`} save="Save" onSave={save} onClose={onClose}>
      <SelectField
        label="Access state"
        value={group.state ?? "active-optimized"}
        onChange={(state) => setGroup({ ...group, state: state as Group["state"] })}
        options={STATES}
        help="Multipath initiators switch immediately. An initiator with only this path has no disk access unless the state is active."
      />
      <CheckField
        label="Prefer over other groups in the same state"
        value={group.preferred ?? false}
        onChange={(preferred) => setGroup({ ...group, preferred })}
      />
    </FormDialog>
  );
}

function Guide({ target }: { target: Target }) {
  const portals = api.useQuery("get", "/api/v1/portals");
  return (
    <Answered of={portals}>
      {(portals) => {
        const portal = portalFor(portals, target.portals);
        return <Guided target={target.name} portal={portal} user={target.authentication.accounts?.[0]} />;
      }}
    </Answered>
  );
}

/** The commands for an initiator, and what stands against them. */
export function Guided({ target, portal, user }: { target: string; portal?: string; user?: string }) {
  const network = <Link href="~/network">Network</Link>;
  if (!portal) return <>No portal is listening. Create or enable a portal on the {network} page.</>;
  return (
    <>
      {/^(127\.|\[::1\])/.test(portal) && (
        <Alert isInline variant="warning" title="The target is reachable only from this host">
          Create a portal with a network address on the {network} page.
        </Alert>
      )}
      <p className="below">
        Run these commands on the initiator{user && ", with the account's secret in place of THE SECRET"}.
      </p>
      <InitiatorGuide target={target} portal={portal} user={user} />
    </>
  );
}

/** Where initiators reach a target: a network's address before one of the host itself. */
export function portalFor(portals: Schemas["PortalView"][], names: string[] = []): string | undefined {
  const usable = portals.filter((portal) => portal.listening && (!names.length || names.includes(portal.name)));
  const best = usable.find((portal) => !portal.address.startsWith("127.")) ?? usable[0];
  if (!best) return undefined;
  const everywhere = ["0.0.0.0", "::"].includes(best.address);
  // Where it listens everywhere, it does at the address that the reader has come to.
  const here = isLocal ? "ADDRESS" : window.location.hostname;
  return portalOf(everywhere ? here : best.address, best.port);
}

function Change({ target, onClose }: { target: Target; onClose: () => void }) {
  const accounts = api.useQuery("get", "/api/v1/chap");
  const settable = (target: Target) => ({
    alias: target.alias ?? "",
    allow_multiple: target.allow_multiple,
    max_connections: target.max_connections ?? 1,
    error_recovery_level: target.error_recovery_level ?? 0,
    accounts: target.authentication.accounts ?? [],
    mutual: target.authentication.mutual ?? "",
    portals: target.portals ?? [],
    redirects: target.redirect ?? [],
    explicit_alua: target.explicit_alua ?? false,
  });
  const [values, setValues] = useState(settable(target));
  const proof = ({ accounts, mutual }: typeof values) => JSON.stringify([accounts, mutual]);
  const portals = api.useQuery("get", "/api/v1/portals").data?.map(({ name }) => name) ?? [];
  const answers = (portal: string) => !values.portals.length || values.portals.includes(portal);
  const path = { target: target.name };
  const edit = useEdit({
    was: target,
    of: settable,
    read: () => client.GET("/api/v1/targets/{target}", { params: { path } }),
    save: (headers) => {
      const redirects = values.redirects.map((redirect) => ({ ...redirect, to: portalOf(redirect.to) }));
      // Nobody can be asked to want a proof that there is none of.
      const body = { ...values, redirects, ...(!values.mutual && { mutual_required: false }) };
      return answerOf(client.PATCH("/api/v1/targets/{target}", { params: { path }, body, headers }));
    },
  });
  return (
    <FormDialog title="Edit target" save="Save" onSave={edit.submit} onClose={onClose}>
      <TextField label="Alias" value={values.alias} onChange={(alias) => setValues({ ...values, alias })} />
      <CheckField
        label="Allow multiple initiators"
        help="Required for clusters. Hosts that write to one LUN without coordination corrupt its data."
        value={values.allow_multiple}
        onChange={(allow_multiple) => setValues({ ...values, allow_multiple })}
      />
      <SelectField
        label="CHAP account"
        value={values.accounts[0] ?? ""}
        onChange={(user) => setValues({ ...values, accounts: user ? [user] : [], mutual: user ? values.mutual : "" })}
        options={[["", "None"], ...(accounts.data ?? []).map(({ user }) => [user, user] as const)]}
      />
      {target.sessions > 0 && proof(values) !== proof(settable(target)) && (
        <Alert isInline variant="warning" title={`Saving may disconnect ${some(target.sessions, "session")}`}>
          Initiators that do not meet the new authentication settings lose access until they log in with the new
          credentials.
        </Alert>
      )}
      {values.accounts.length > 0 && (
        <SelectField
          label="Mutual CHAP account"
          value={values.mutual}
          onChange={(mutual) => setValues({ ...values, mutual })}
          options={[["", "None"], ...(accounts.data ?? []).map(({ user }) => [user, user] as const)]}
          help="The account with which the target authenticates to initiators."
        />
      )}
      <SelectField
        label="Maximum connections per session"
        value={String(values.max_connections)}
        onChange={(count) => setValues({ ...values, max_connections: Number(count) })}
        options={[...new Set([1, 2, 4, 8, 16, values.max_connections])].map((count) => [String(count), String(count)])}
        help="For initiators that use MC/S. Multipath (MPIO) needs only 1."
      />
      <SelectField
        label="Maximum error recovery level"
        value={String(values.error_recovery_level)}
        onChange={(level) => setValues({ ...values, error_recovery_level: Number(level) })}
        options={[
          ["0", "0: session recovery"],
          ["1", "1: digest failure recovery"],
          ["2", "2: connection recovery"],
        ]}
        help="Applies only to initiators that request it."
      />
      {portals.length > 1 &&
        portals.map((portal) => (
          <CheckField
            key={portal}
            label={`Available on portal ${portal}`}
            value={answers(portal)}
            onChange={(is) => {
              const chosen = portals.filter((each) => (each === portal ? is : answers(each)));
              // None named: all, also those that come later.
              if (chosen.length) setValues({ ...values, portals: chosen.length === portals.length ? [] : chosen });
            }}
          />
        ))}
      <RedirectField value={values.redirects} onChange={(redirects) => setValues({ ...values, redirects })} />
      {!target.shared && portals.length > 1 && (
        <CheckField
          label="Allow initiators to change path states (explicit ALUA)"
          value={values.explicit_alua}
          onChange={(explicit_alua) => setValues({ ...values, explicit_alua })}
        />
      )}
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}

function AddLun({ target, onClose }: { target: Target; onClose: () => void }) {
  const devices = api.useQuery("get", "/api/v1/devices");
  const [device, setDevice] = useState("");
  const [readOnly, setReadOnly] = useState(false);
  const free = (devices.data ?? []).filter((device) => !device.lun);
  const save = () =>
    answerOf(
      client.POST("/api/v1/targets/{target}/luns", {
        params: { path: { target: target.name } },
        body: { device, read_only: readOnly },
      }),
    );
  return (
    <FormDialog title="Add LUN" save="Add LUN" wrong={!device} onSave={save} onClose={onClose}>
      <SelectField
        label="Device"
        value={device}
        onChange={setDevice}
        options={[
          ["", free.length ? "Select a device" : "No unmapped devices"],
          ...free.map(({ name }) => [name, name] as const),
        ]}
        help="To create a device, go to the Devices page."
      />
      <CheckField label="Read-only" value={readOnly} onChange={setReadOnly} />
    </FormDialog>
  );
}
