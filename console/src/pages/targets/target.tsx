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
        Change
      </Button>
      <Button variant="danger" onClick={remove}>
        Remove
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
            <CardTitle component="h2">Use it on an initiator</CardTitle>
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
      "iSCSI name",
      <span key="name" className="exact">
        {target.name}
      </span>,
    ],
    ["Initiators at once", target.allow_multiple ? "Several" : "One"],
    ["Proof", target.authentication.accounts?.length ? `CHAP: ${target.authentication.accounts.join(", ")}` : "None"],
    ["Portals", target.portals?.length ? target.portals.join(", ") : "All"],
    [
      "One session",
      `${some(target.max_connections ?? 1, "connection")}, error recovery level ${target.error_recovery_level ?? 0}`,
    ],
    ["Sends initiators", waysOf(target.redirect)],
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
    title: `Take LUN ${lun.number} away?`,
    lost: (
      <>
        <ClusterUse devices={[lun.device]} />
        <p>Initiators lose it at once. Device {lun.device} stays, with all that is on it.</p>
      </>
    ),
    act: "Take away",
    done: `LUN ${lun.number} was taken away`,
    work: () =>
      answerOf(
        client.DELETE("/api/v1/targets/{target}/luns/{number}", {
          params: { path: { target: target.name, number: lun.number } },
        }),
      ),
  });
  return (
    <Card>
      <CardTitle component="h2">LUNs</CardTitle>
      <CardBody>
        <Listing
          label="LUNs"
          rows={target.lun ?? []}
          keyOf={(lun) => lun.number}
          columns={[
            { title: "Number", by: (lun) => lun.number, cell: (lun) => lun.number },
            { title: "Device", by: (lun) => lun.device, cell: (lun) => <Link href="~/devices">{lun.device}</Link> },
            { title: "Writes", cell: (lun) => (lun.read_only ? "Refused" : "Allowed") },
          ]}
          actions={(lun) =>
            operator ? [{ title: "Take away", isDanger: true, onClick: () => onAsk(removal(lun)) }] : []
          }
          empty="Initiators see nothing here yet."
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
  ["active-optimized", "The way to go"],
  ["active-non-optimized", "Works, and is taken when there is no better one"],
  ["standby", "Standby: no reads and writes until it becomes active"],
  ["unavailable", "Unavailable: initiators go elsewhere"],
  ["offline", "Out of service"],
  ["transitioning", "About to change: initiators wait"],
];

/** How initiators use the target through each portal group, where there are several. */
function Paths({ target }: { target: Target }) {
  const operator = useMay("operator");
  const [changing, setChanging] = useState<Group>();
  const answers = ({ name }: { name: string }) => !target.portals?.length || target.portals.includes(name);
  const portals = (api.useQuery("get", "/api/v1/portals").data ?? []).filter(answers);
  const tags = [...new Set(portals.map((portal) => portal.group))].sort((a, b) => a - b);
  if (tags.length < 2) return null;
  const groups = tags.map((tag): Group => {
    const said = target.group?.find((group) => group.tag === tag);
    return said ?? { tag, state: "active-optimized" };
  });
  return (
    <Card>
      <CardTitle component="h2">Paths</CardTitle>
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
              title: "For initiators",
              cell: ({ state, preferred }) =>
                `${STATES.find(([each]) => each === state)?.[1] ?? state}${preferred ? ", preferred" : ""}`,
            },
          ]}
          actions={(group) => (operator ? [{ title: "Change", onClick: () => setChanging(group) }] : [])}
          empty="No portal answers for this target."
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
    <FormDialog title={`Change portal group ${group.tag}`} save="Save" onSave={save} onClose={onClose}>
      <SelectField
        label="For initiators"
        value={group.state ?? "active-optimized"}
        onChange={(state) => setGroup({ ...group, state: state as Group["state"] })}
        options={STATES}
        help="Initiators with several paths follow at once. One that has only this path loses its disks while it takes no reads and writes."
      />
      <CheckField
        label="Preferred to other groups of the same kind"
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
  if (!portal) return <>No portal listens: enable one under {network}.</>;
  return (
    <>
      {/^(127\.|\[::1\])/.test(portal) && (
        <Alert isInline variant="warning" title="Only this host itself reaches the target">
          Add a portal with an address that others reach, under {network}.
        </Alert>
      )}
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
    <FormDialog title="Change the target" save="Save" onSave={edit.submit} onClose={onClose}>
      <TextField label="Alias" value={values.alias} onChange={(alias) => setValues({ ...values, alias })} />
      <CheckField
        label="Allow multiple concurrent connections (clustering)"
        help="Only initiators that know of each other may write to one disk."
        value={values.allow_multiple}
        onChange={(allow_multiple) => setValues({ ...values, allow_multiple })}
      />
      <SelectField
        label="CHAP account"
        value={values.accounts[0] ?? ""}
        onChange={(user) => setValues({ ...values, accounts: user ? [user] : [], mutual: user ? values.mutual : "" })}
        options={[["", "No proof is asked"], ...(accounts.data ?? []).map(({ user }) => [user, user] as const)]}
      />
      {target.sessions > 0 && proof(values) !== proof(settable(target)) && (
        <Alert isInline variant="warning" title={`${some(target.sessions, "session")} may end when this is saved`}>
          Who has not proven what is asked for then is put out, and loses these disks until it logs in anew.
        </Alert>
      )}
      {values.accounts.length > 0 && (
        <SelectField
          label="The target's own proof"
          value={values.mutual}
          onChange={(mutual) => setValues({ ...values, mutual })}
          options={[["", "None"], ...(accounts.data ?? []).map(({ user }) => [user, user] as const)]}
          help="For initiators that want to know that it is the right one (mutual CHAP)."
        />
      )}
      <SelectField
        label="Connections in one session"
        value={String(values.max_connections)}
        onChange={(count) => setValues({ ...values, max_connections: Number(count) })}
        options={[...new Set([1, 2, 4, 8, 16, values.max_connections])].map((count) => [String(count), String(count)])}
        help="For initiators that open several (MC/S). Multipath needs one."
      />
      <SelectField
        label="Error recovery"
        value={String(values.error_recovery_level)}
        onChange={(level) => setValues({ ...values, error_recovery_level: Number(level) })}
        options={[
          ["0", "Log in again (level 0)"],
          ["1", "Send again what is damaged (level 1)"],
          ["2", "Go on after a lost connection (level 2)"],
        ]}
        help="At most, for initiators that ask for it."
      />
      {portals.length > 1 &&
        portals.map((portal) => (
          <CheckField
            key={portal}
            label={`It answers at ${portal}`}
            value={answers(portal)}
            onChange={(is) => {
              const chosen = portals.filter((each) => (each === portal ? is : answers(each)));
              // None named: all, also those that come later.
              if (chosen.length) setValues({ ...values, portals: chosen.length === portals.length ? [] : chosen });
            }}
          />
        ))}
      <RedirectField value={values.redirects} onChange={(redirects) => setValues({ ...values, redirects })} />
      {portals.length > 1 && (
        <CheckField
          label="Initiators may choose their paths themselves (explicit ALUA)"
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
    <FormDialog title="Add a LUN" save="Add LUN" wrong={!device} onSave={save} onClose={onClose}>
      <SelectField
        label="Device"
        value={device}
        onChange={setDevice}
        options={[
          ["", free.length ? "Choose a device" : "Every device has a LUN"],
          ...free.map(({ name }) => [name, name] as const),
        ]}
        help="New devices are made under Devices."
      />
      <CheckField label="Read only" value={readOnly} onChange={setReadOnly} />
    </FormDialog>
  );
}
