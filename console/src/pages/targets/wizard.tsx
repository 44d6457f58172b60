/** Adds a target with its disk, from the name to the initiator's next commands. */

import { Alert, Button, Form, Wizard as Steps, Title, WizardStep } from "@patternfly/react-core";
import { type ReactNode, useState } from "react";
import { Link, useLocation } from "wouter";
import { api, client, type Schemas } from "../../api/client";
import { once } from "../../parts/act";
import { Facts } from "../../parts/facts";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import {
  CacheFields,
  caches,
  deviceOf,
  KindFields,
  OptionFields,
  PlaceFields,
  type Storage,
  storageAtFirst,
  TypeFields,
  wrongPlace,
} from "../../parts/storage";
import { followed, type Task, TaskProgress } from "../../parts/task";
import { Answered, Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";
import { isNetworkOrHost } from "../../parts/words";
import { Guided, portalFor } from "./target";

interface Wish extends Storage {
  alias: string;
  /** Empty: made of the alias. */
  name: string;
  multiple: boolean;
  initiator: string;
  network: string;
  /** An account that is there, "new", or none. */
  account: string;
  user: string;
  secret: string;
}

const atFirst: Wish = {
  ...storageAtFirst,
  alias: "",
  name: "",
  multiple: false,
  initiator: "",
  network: "",
  account: "",
  user: "",
  secret: "",
};

const NAME = /^(iqn\.\d{4}-\d\d\.[a-z0-9.-]+(:[a-z0-9.:-]+)?|eui\.[0-9a-f]{16}|naa\.[0-9a-f]{16,32})$/i;

/** Latin letters and digits of a text. */
const plain = (text: string) =>
  text
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, "-")
    .replace(/^-+|-+$/g, "")
    .slice(0, 40);

/** What the device is called: as the target, by its alias or else the end of its name. */
const short = (wish: Wish) => plain(wish.alias) || plain(wish.name.split(":").pop() ?? "");

/** Names begin as those that are there. */
function nameOf(wish: Wish, targets: Schemas["TargetView"][]): string {
  if (wish.name) return wish.name.trim().toLowerCase();
  const before = targets.find((target) => target.name.startsWith("iqn."))?.name.split(":")[0];
  return `${before ?? "iqn.2026-11.local.sanctum"}:${plain(wish.alias)}`;
}

export function Wizard() {
  const targets = api.useQuery("get", "/api/v1/targets");
  const devices = api.useQuery("get", "/api/v1/devices");
  return (
    <View title="Add a target" about={<Link href="/">All targets</Link>}>
      <Answered of={targets}>
        {(targets) => <Answered of={devices}>{(devices) => <Fields targets={targets} devices={devices} />}</Answered>}
      </Answered>
    </View>
  );
}

interface Known {
  targets: Schemas["TargetView"][];
  devices: Schemas["DeviceView"][];
}

/** What is wrong with each field, by its name. */
function faults(wish: Wish, { targets }: Known) {
  const name = nameOf(wish, targets);
  const proof = wish.account === "new";
  return {
    alias: !(wish.alias.trim() && short(wish)) && "a word with Latin letters or digits, or an iSCSI name of your own",
    name: !NAME.test(name)
      ? "such as iqn.2026-11.com.example:disks"
      : targets.some((target) => target.name === name) && "a target of this name is there",
    network: wish.network !== "" && !isNetworkOrHost(wish.network) && "such as 10.0.0.0/24",
    user: proof && !wish.user.trim() && "a name",
    secret:
      proof && (wish.secret.length < 12 || wish.secret.length > 16) && "12 to 16 characters: Windows takes no others",
  };
}

function Fields(known: Known) {
  const [wish, setWish] = useState(atFirst);
  const [made, setMade] = useState<Made>();
  const [, go] = useLocation();
  const change = (to: Partial<Wish>) => setWish((wish) => ({ ...wish, ...to }));
  // The name is taken as soon as the target is there.
  const [checked, setChecked] = useState<Known>();
  const wrong = faults(wish, checked ?? known);
  const touched = (value: string, wrong: string | false) => value !== "" && wrong;
  if (made) return <Done made={made} />;
  const step = (id: string, name: string, fields: ReactNode, stop: boolean, hidden = false) => (
    <WizardStep key={id} id={id} name={name} isHidden={hidden} footer={{ isNextDisabled: stop }}>
      <Form onSubmit={(event) => event.preventDefault()} isWidthLimited>
        <Title headingLevel="h2">{name}</Title>
        {fields}
      </Form>
    </WizardStep>
  );
  const place = wrongPlace(wish);
  const fields = { storage: wish, change };
  return (
    <Steps isVisitRequired onClose={() => go("/")} navAriaLabel="Steps" className="steps">
      {step(
        "name",
        "Name",
        <>
          <TextField
            label="Alias"
            value={wish.alias}
            onChange={(alias) => change({ alias })}
            help="What people call it, such as Mail store."
            wrong={touched(wish.alias, wrong.alias)}
            required
          />
          <TextField
            label="iSCSI name"
            value={wish.name}
            onChange={(name) => change({ name })}
            placeholder={wish.alias && nameOf(wish, known.targets)}
            help="What initiators call it; made of the alias where it is left empty."
            wrong={wish.alias !== "" && wrong.name}
          />
        </>,
        Boolean(wrong.alias || wrong.name),
      )}
      {step("type", "Storage type", <TypeFields {...fields} />, false)}
      {step("kind", "Device type", <KindFields {...fields} />, false, wish.type === "optical")}
      {step("place", "Location and size", <PlaceFields {...fields} />, Boolean(place.path || place.size))}
      {step(
        "options",
        "Options",
        <>
          <OptionFields {...fields} />
          <CheckField
            label="Allow multiple concurrent connections (clustering)"
            help="Only initiators that know of each other may write to one disk: a cluster does, two ordinary servers destroy it."
            value={wish.multiple}
            onChange={(multiple) => change({ multiple })}
          />
        </>,
        false,
      )}
      {step("cache", "Cache", <CacheFields {...fields} />, Boolean(place.cacheLimit), wish.type === "optical")}
      {step(
        "access",
        "CHAP and access",
        <Access wish={wish} change={change} wrong={wrong} touched={touched} />,
        Boolean(wrong.network || wrong.user || wrong.secret),
      )}
      <WizardStep id="review" name="Review" footer={<span />}>
        <Review
          wish={wish}
          ready={!Object.values({ ...wrong, ...place }).some(Boolean)}
          known={known}
          onBegin={() => setChecked(known)}
          onMade={setMade}
        />
      </WizardStep>
    </Steps>
  );
}

interface AccessProps {
  wish: Wish;
  change: (to: Partial<Wish>) => void;
  wrong: ReturnType<typeof faults>;
  touched: (value: string, wrong: string | false) => string | false;
}

function Access({ wish, change, wrong, touched }: AccessProps) {
  const accounts = api.useQuery("get", "/api/v1/chap");
  const open = !wish.initiator && !wish.network && !wish.account;
  return (
    <>
      <TextField
        label="Only these initiators"
        value={wish.initiator}
        onChange={(initiator) => change({ initiator })}
        placeholder="iqn.1991-05.com.microsoft:server1"
        help="One name, or several with commas between them; * is a wildcard. Empty: every initiator."
      />
      <TextField
        label="Only from this network"
        value={wish.network}
        onChange={(network) => change({ network })}
        placeholder="10.0.0.0/24"
        help="Left empty: from everywhere."
        wrong={touched(wish.network, wrong.network)}
      />
      <SelectField
        label="CHAP account"
        value={wish.account}
        onChange={(account) => change({ account })}
        options={[
          ["", "No proof is asked"],
          ...(accounts.data ?? []).map(({ user }) => [`=${user}`, user] as const),
          ["new", "A new account"],
        ]}
        help="Initiators prove with it who they are."
      />
      {wish.account === "new" && (
        <>
          <TextField
            label="User"
            value={wish.user}
            onChange={(user) => change({ user })}
            wrong={touched(wish.user, wrong.user)}
            required
          />
          <TextField
            label="Secret"
            type="password"
            value={wish.secret}
            onChange={(secret) => change({ secret })}
            wrong={touched(wish.secret, wrong.secret)}
            help="12 to 16 characters. It is typed on the initiator, too."
            autoComplete="new-password"
            required
          />
        </>
      )}
      {open && (
        <Alert isInline variant="warning" title="Whoever reaches a portal may read and write this disk">
          Name an initiator or a network, or ask for a proof.
        </Alert>
      )}
    </>
  );
}

interface Made {
  target: string;
  user?: string;
}

interface ReviewProps {
  wish: Wish;
  /** Nothing is wrong on the steps before. */
  ready: boolean;
  known: Known;
  onBegin: () => void;
  onMade: (made: Made) => void;
}

function Review({ wish, ready, known, onBegin, onMade }: ReviewProps) {
  const [task, setTask] = useState<Task>();
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<unknown>();
  const name = nameOf(wish, known.targets);
  const create = async () => {
    onBegin();
    setBusy(true);
    setError(undefined);
    try {
      onMade(await make(wish, name, known.devices, setTask));
    } catch (error) {
      setError(error);
      setBusy(false);
    }
  };
  return (
    <>
      <Title headingLevel="h2">Review</Title>
      <Facts columns="1Col" facts={summary(wish, name)} />
      {task && <TaskProgress task={task} />}
      {error !== undefined && <Trouble error={error} />}
      {!ready && <Alert isInline variant="warning" title="Something is missing on an earlier step" />}
      <Button onClick={create} isDisabled={busy || !ready} isLoading={busy}>
        Create target
      </Button>
    </>
  );
}

function summary(wish: Wish, name: string): [string, string][] {
  const kinds = { image: "Image file", block: "Physical disk", ram: "RAM disk" };
  const proof = wish.account === "new" ? wish.user : wish.account.slice(1);
  const lines: [string, string | false][] = [
    ["Target", name],
    ["Device", wish.type === "optical" ? "Optical drive" : kinds[wish.kind]],
    ["Location", wish.path || (wish.kind === "image" && "Among the service's images")],
    ["Size", wish.type === "disk" && wish.kind !== "block" && !wish.existing && wish.size],
    ["Cache", wish.type === "disk" && (caches.find(([mode]) => mode === wish.cache)?.[1] ?? "")],
    ["Initiators", wish.initiator || "Every one"],
    ["From", wish.network || "Every network"],
    ["At once", wish.multiple ? "Several initiators" : "One initiator"],
    ["CHAP", proof || "No proof is asked"],
  ];
  return lines.filter((line): line is [string, string] => Boolean(line[1]));
}

/** Makes account, device and target. Where one fails, those before it are taken back. */
async function make(
  wish: Wish,
  name: string,
  devices: Schemas["DeviceView"][],
  tell: (task?: Task) => void,
): Promise<Made> {
  const undo: (() => Promise<unknown>)[] = [];
  const user = wish.account === "new" ? wish.user : wish.account.slice(1) || undefined;
  try {
    if (wish.account === "new") {
      const body = { user: wish.user, secret: wish.secret };
      await once((headers) => client.POST("/api/v1/chap", { body, headers }));
      undo.push(() => client.DELETE("/api/v1/chap/{user}", { params: { path: { user: wish.user } } }));
    }
    const device = free(short(wish), devices);
    const begun = await once((headers) => client.POST("/api/v1/devices", { body: deviceOf(device, wish), headers }));
    await followed(begun, tell);
    const delete_file = wish.type === "disk" && wish.kind === "image" && !wish.existing;
    undo.push(() =>
      client.DELETE("/api/v1/devices/{device}", { params: { path: { device }, query: { delete_file } } }),
    );
    const target = {
      name,
      alias: wish.alias.trim(),
      allow_multiple: wish.multiple,
      authentication: { accounts: user ? [user] : [] },
      lun: [{ number: 0, device }],
      access: [
        {
          initiator: wish.initiator.trim() || "*",
          action: "allow" as const,
          ...(wish.network && { network: wish.network }),
        },
      ],
    };
    await once((headers) => client.POST("/api/v1/targets", { body: target, headers }));
    return { target: name, user };
  } catch (error) {
    // What cannot be taken back does not hide what went wrong.
    for (const each of undo.reverse()) await each().catch(() => undefined);
    throw error;
  }
}

/** A device's name that is not taken. */
function free(wanted: string, devices: Schemas["DeviceView"][]): string {
  const taken = new Set(devices.map((device) => device.name));
  let name = wanted;
  for (let number = 2; taken.has(name); number += 1) name = `${wanted}-${number}`;
  return name;
}

function Done({ made }: { made: Made }) {
  const portals = api.useQuery("get", "/api/v1/portals");
  return (
    <>
      <Alert isInline variant="success" title="The target is ready">
        Connect an initiator with these commands, or <Link href="/">go to the list of targets</Link>.
      </Alert>
      <Answered of={portals}>
        {(portals) => {
          const portal = portalFor(portals);
          return <Guided {...made} portal={portal} />;
        }}
      </Answered>
    </>
  );
}
