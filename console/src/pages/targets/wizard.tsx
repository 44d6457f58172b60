/** Adds a target with its disk, from the name to the initiator's next commands. */

import { Alert, Form, Stack, Wizard as Steps, Title, WizardStep } from "@patternfly/react-core";
import { type ReactNode, useState } from "react";
import { Link, useLocation } from "wouter";
import { api, client, type Schemas } from "../../api/client";
import { once } from "../../parts/act";
import { Facts } from "../../parts/facts";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { labelOf, yesNo } from "../../parts/labels";
import { useReview } from "../../parts/review";
import { SecretFields, ShownOnce, wrongSecret } from "../../parts/secret";
import {
  CacheFields,
  deviceOf,
  hasCacheMode,
  isRbd,
  KindFields,
  NewImageSpace,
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
import { isNetworkOrHost, listOf } from "../../parts/words";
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
  /** Absent: generate a secret. */
  secret?: string;
}

/** The same defaults as `sanctum target create`: multiple initiators, no CHAP, and no access until it is granted. */
const atFirst: Wish = {
  ...storageAtFirst,
  alias: "",
  name: "",
  multiple: true,
  initiator: "",
  network: "",
  account: "",
  user: "",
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
    <View title="Create target" about={<Link href="/">All targets</Link>}>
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
    alias: !(wish.alias.trim() && short(wish)) && "Include a letter (a to z) or a digit, or enter an IQN below.",
    name: !NAME.test(name)
      ? "Enter a valid iSCSI name, such as iqn.2026-11.com.example:disks."
      : targets.some((target) => target.name === name) && "A target with this IQN already exists.",
    initiator: listOf(wish.initiator).length === 0 && !wish.network && "Enter an initiator name or a network.",
    network:
      wish.network !== "" && !isNetworkOrHost(wish.network) && "Enter an address or a network, such as 10.0.0.0/24.",
    user: proof && !wish.user.trim() && "Enter a user name.",
    secret: proof && wrongSecret(wish.secret),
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
  const place = wrongPlace(wish);
  const ready = !Object.values({ ...wrong, ...place }).some(Boolean);
  const [task, setTask] = useState<Task>();
  const name = nameOf(wish, known.targets);
  const create = async () => {
    setChecked(known);
    setMade(await make(wish, name, known.devices, setTask).finally(() => setTask(undefined)));
  };
  const review = useReview("Create target", create, ready);
  if (made) return <Done made={made} />;
  const step = (id: string, name: string, fields: ReactNode, stop: boolean, hidden = false) => (
    <WizardStep key={id} id={id} name={name} isHidden={hidden} footer={{ isNextDisabled: stop }}>
      <Form onSubmit={(event) => event.preventDefault()} isWidthLimited>
        <Title headingLevel="h2">{name}</Title>
        {fields}
      </Form>
    </WizardStep>
  );
  const fields = { storage: wish, change };
  return (
    <Steps isVisitRequired onStepChange={review.reset} onClose={() => go("/")} navAriaLabel="Steps" className="steps">
      {step(
        "name",
        "Name",
        <>
          <TextField
            label="Alias"
            value={wish.alias}
            onChange={(alias) => change({ alias })}
            help="A descriptive name, such as Mail store."
            wrong={touched(wish.alias, wrong.alias)}
            required
          />
          <TextField
            label="IQN"
            value={wish.name}
            onChange={(name) => change({ name })}
            placeholder={wish.alias && nameOf(wish, known.targets)}
            help="The target's iSCSI name. Leave empty to derive it from the alias."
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
            label="Allow multiple initiators"
            help="Required for clusters. Hosts that write to one LUN without coordination corrupt its data."
            value={wish.multiple}
            onChange={(multiple) => change({ multiple })}
          />
        </>,
        false,
      )}
      {step("cache", "Cache", <CacheFields {...fields} />, Boolean(place.cacheLimit), !hasCacheMode(wish))}
      {step(
        "access",
        "Access",
        <Access wish={wish} change={change} wrong={wrong} touched={touched} />,
        Boolean(wrong.initiator || wrong.network || wrong.user || wrong.secret),
      )}
      <WizardStep id="review" name="Review" footer={review.footer}>
        <Stack hasGutter>
          <Title headingLevel="h2">Review</Title>
          <Facts columns="2Col" facts={summary(wish, name)} />
          {task ? <TaskProgress task={task} /> : <NewImageSpace storage={wish} />}
          {review.error !== undefined && <Trouble error={review.error} />}
          {!ready && (
            <Alert isInline variant="warning" title="An earlier step is incomplete. Go back and complete it." />
          )}
        </Stack>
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
  const open = listOf(wish.initiator).includes("*") && !wish.network && !wish.account;
  return (
    <>
      <TextField
        label="Allowed initiators"
        value={wish.initiator}
        onChange={(initiator) => change({ initiator })}
        placeholder="iqn.1991-05.com.microsoft:server1"
        help="Initiator names (IQNs), separated by commas or spaces. * is a wildcard. Required unless you enter a network."
      />
      <TextField
        label="Allowed network"
        value={wish.network}
        onChange={(network) => change({ network })}
        placeholder="10.0.0.0/24"
        help="Leave empty to allow the initiators from any network."
        wrong={touched(wish.network, wrong.network)}
      />
      <SelectField
        label="CHAP account"
        value={wish.account}
        onChange={(account) => change({ account })}
        options={[
          ["", "None"],
          ...(accounts.data ?? []).map(({ user }) => [`=${user}`, user] as const),
          ["new", "Create an account"],
        ]}
        help="Initiators must authenticate with this account."
      />
      {wish.account === "new" && (
        <>
          <TextField
            label="CHAP user name"
            value={wish.user}
            onChange={(user) => change({ user })}
            wrong={touched(wish.user, wrong.user)}
            required
          />
          <SecretFields secret={wish.secret} onChange={(secret) => change({ secret })} />
        </>
      )}
      {listOf(wish.initiator).length > 1 && (
        <Alert
          isInline
          variant="info"
          title={
            wish.multiple ? "Several initiators can use this LUN at once" : "Only one initiator can log in at a time"
          }
        >
          {wish.multiple
            ? "Only cluster-aware software may share a LUN. Mounting ext4, XFS or NTFS on two hosts corrupts the file system."
            : "For a cluster, select Allow multiple initiators in the Options step."}
        </Alert>
      )}
      {open && (
        <Alert isInline variant="warning" title="Any host that can reach a portal can read and write this LUN">
          Restrict access to named initiators or a network, or require CHAP.
        </Alert>
      )}
    </>
  );
}

interface Made {
  target: string;
  user?: string;
  /** The CHAP secret, if it was generated. */
  generated?: string;
}

function summary(wish: Wish, name: string): [string, string][] {
  const created = wish.type === "disk" && wish.kind === "image" && !wish.existing;
  const proof = wish.account === "new" ? wish.user : wish.account.slice(1);
  const lines: [string, string | false][] = [
    ["Alias", wish.alias],
    ["IQN", name],
    ["Device type", labelOf(wish.type === "optical" ? "iso" : wish.kind)],
    ["Path", wish.path || (created && "Default image directory")],
    ["Pool", isRbd(wish) && wish.pool],
    ["Image name", isRbd(wish) && wish.image],
    ["Size", wish.type === "disk" && wish.kind !== "block" && !wish.existing && wish.size],
    ["Provisioning", created && (wish.preallocated ? "Thick" : "Thin")],
    ["Cache mode", hasCacheMode(wish) && labelOf(wish.cache)],
    ["Encrypted", wish.type === "disk" && yesNo(wish.encrypt)],
    ["Allowed initiators", listOf(wish.initiator).join(", ") || "Any"],
    ["Allowed network", wish.network || "Any"],
    ["Multiple initiators", wish.multiple ? "Allowed" : "Not allowed"],
    ["CHAP account", proof || "None"],
  ];
  return lines.filter((line): line is [string, string] => Boolean(line[1]));
}

/** Has the service create the account, the device and the target, all or none. */
async function make(
  wish: Wish,
  name: string,
  devices: Schemas["DeviceView"][],
  tell: (task?: Task) => void,
): Promise<Made> {
  const isNew = wish.account === "new";
  const user = isNew ? wish.user : wish.account.slice(1);
  const body = {
    device: deviceOf(free(short(wish), devices), wish),
    target: name,
    new_target: { alias: wish.alias.trim(), allow_multiple: wish.multiple },
    initiators: listOf(wish.initiator),
    networks: wish.network ? [wish.network] : [],
    chap: user ? { user, new: isNew, secret: isNew ? wish.secret : undefined } : undefined,
  };
  const created = await once((headers) => client.POST("/api/v1/luns", { body, headers }));
  await followed(created.task, tell);
  return { target: name, user: user || undefined, generated: created.chap_secret ?? undefined };
}

/** A device's name that is not taken. */
function free(wanted: string, devices: Schemas["DeviceView"][]): string {
  const taken = new Set(devices.map((device) => device.name));
  let name = wanted;
  for (let number = 2; taken.has(name); number += 1) name = `${wanted}-${number}`;
  return name;
}

function Done({ made: { target, user, generated } }: { made: Made }) {
  const portals = api.useQuery("get", "/api/v1/portals");
  return (
    <Stack hasGutter>
      <Alert isInline variant="success" title="Target created">
        LUN 0 of <Link href={`/at/${encodeURIComponent(target)}`}>{target}</Link> is ready.
      </Alert>
      {generated && <ShownOnce title={`CHAP secret of ${user}`} secret={generated} />}
      <div>
        <Title headingLevel="h2">How to connect</Title>
        <Answered of={portals}>
          {(portals) => <Guided target={target} user={user} portal={portalFor(portals)} />}
        </Answered>
      </div>
    </Stack>
  );
}
