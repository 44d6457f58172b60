/** The replicated storage of a site: its copies, hosts and disks. */
import { Alert, Button, Label, Stack } from "@patternfly/react-core";
import { api, client, type Schemas } from "../api/client";
import { withCode } from "../parts/code";
import { Facts } from "../parts/facts";
import { completed, type Dialogs, useDialog } from "../parts/job";
import { labelOf } from "../parts/labels";
import { type Column, Listing } from "../parts/listing";
import { Section } from "../parts/section";
import { useMay } from "../parts/session";
import { useSite } from "../parts/site";
import { Answered, Nothing, Trouble } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, duration } from "../parts/words";
import { Change, Recover } from "./replicated/dialogs";

type Storage = Schemas["StorageView"];
type Host = Schemas["StorageHost"];
type Disk = Schemas["StorageDisk"] & { host: string };

const size = (count?: number | null) => (count == null ? "Unknown" : bytes(count));

function State({ state }: { state: string }) {
  const isGood = ["healthy", "current", "up"].includes(state);
  const isBad = ["unavailable", "excluded", "lost", "down", "missing"].includes(state);
  if (state === "witness") return <Label>Witness</Label>;
  return <Label status={isGood ? "success" : isBad ? "danger" : "warning"}>{labelOf(state)}</Label>;
}

const HOSTS: Column<Host>[] = [
  { title: "Host", cell: ({ name }) => name },
  { title: "State", cell: ({ state }) => <State state={state} /> },
  {
    title: "Behind for",
    cell: ({ behind_since: since }) =>
      since && duration(Math.max(0, Math.round((Date.now() - Date.parse(since)) / 1000))),
  },
  { title: "Monitor", cell: ({ monitor }) => monitor && <State state={monitor} /> },
  { title: "Reserved memory", cell: ({ memory }) => memory > 0 && bytes(memory) },
  { title: "May reboot", cell: ({ needed_because: why }) => (why ? `No: ${why}` : "Yes") },
];

const DISKS: Column<Disk>[] = [
  { title: "ID", cell: ({ id }) => id },
  { title: "Host", cell: ({ host }) => host },
  { title: "Disk", cell: ({ device }) => device },
  { title: "Serial number", cell: ({ serial }) => serial },
  { title: "Size", cell: (disk) => bytes(disk.size) },
  { title: "Used", cell: ({ used }) => size(used) },
  { title: "State", cell: ({ state }) => <State state={state} /> },
];

export default function Replicated() {
  const site = useSite();
  const storage = api.useQuery(
    "get",
    "/api/v1/storage",
    {},
    { refetchInterval: 2000, enabled: Boolean(site.data?.name) },
  );
  const dialogs = useDialog();
  const permitted = useMay("administrator") ? dialogs : undefined;
  const content = (storage: Storage) =>
    storage.pool ? (
      <Status storage={storage} dialogs={permitted} />
    ) : (
      <Nothing title="The site has no replicated storage">
        It needs empty disks on three servers, or on two servers with a witness.
      </Nothing>
    );
  return (
    <View
      title="Replicated storage"
      about="Keeps copies of all data on several servers, so that any one host can fail."
      actions={permitted && storage.data && <Actions storage={storage.data} dialogs={permitted} />}
    >
      {/* The last response could still say that a host may reboot. */}
      {storage.error ? (
        <Trouble error={storage.error} />
      ) : (
        <Answered of={site}>
          {({ name }) =>
            name ? (
              <Answered of={storage}>{content}</Answered>
            ) : (
              <Nothing title="Replicated storage needs a site">Create one on the Site page of a node.</Nothing>
            )
          }
        </Answered>
      )}
      {dialogs.dialog}
    </View>
  );
}

function Actions({ storage, dialogs: { open, ask, onClose } }: { storage: Storage; dialogs: Dialogs }) {
  const { pool } = storage;
  if (!pool)
    return (
      <Button onClick={() => open(<Change title="Create replicated storage" create adds onClose={onClose} />)}>
        Create
      </Button>
    );
  const destruction = {
    title: `Destroy ${pool}?`,
    lost: "All its disks are erased, including the kept images of deleted LUNs. First delete its VMs, disks and LUNs.",
    act: "Destroy",
    done: `Storage ${pool} destroyed`,
    type: pool,
    work: () => completed(client.DELETE("/api/v1/storage", { params: { query: { confirm: pool } } })),
  };
  const needsRecovery = storage.state === "unavailable";
  return (
    <>
      <Button onClick={() => open(<Change title="Add disks" adds onClose={onClose} />)}>Add disks</Button>
      <Button variant="secondary" onClick={() => open(<Change title="Change copies" onClose={onClose} />)}>
        Change copies
      </Button>
      {needsRecovery && (
        <Button variant="secondary" isDanger onClick={() => open(<Recover storage={storage} onClose={onClose} />)}>
          Recover
        </Button>
      )}
      <Button variant="secondary" isDanger onClick={() => ask(destruction)}>
        Destroy
      </Button>
    </>
  );
}

/** Only an administrator has `dialogs`. */
function Status({ storage, dialogs }: { storage: Storage; dialogs?: Dialogs }) {
  const actions = (name: string) =>
    ["Replace", "Remove"].map((verb) => ({
      title: verb,
      onClick: () =>
        dialogs?.open(
          <Change title={`${verb} ${name}`} remove={[name]} adds={verb === "Replace"} onClose={dialogs.onClose} />,
        ),
    }));
  return (
    <Stack hasGutter>
      {storage.error && (
        <Alert isInline component="h2" variant="warning" title="A change cannot continue; the site keeps trying">
          {withCode(storage.error)}
        </Alert>
      )}
      <Section title={`Pool ${storage.pool}`}>
        <Facts
          facts={[
            [
              "State",
              <span key="state">
                <State state={storage.state} /> {storage.summary}
              </span>,
            ],
            ["Copies", storage.copies == null ? "Unknown" : `${storage.copies} of ${storage.wanted_copies}`],
            ["Used", size(storage.used)],
            ["Free", `${size(storage.free)} of ${bytes(storage.usable)}`],
            ["To copy", Boolean(storage.to_copy) && `Up to ${size(storage.to_copy)}`],
            ["Current step", storage.step],
            ["Network", storage.network],
          ]}
        />
      </Section>
      <Section title="Hosts">
        <Listing
          label="hosts"
          rows={storage.hosts}
          keyOf={({ name, state, disks }) => (state === "lost" ? `${name} ${disks[0]?.id}` : name)}
          columns={HOSTS}
          actions={dialogs && ((host) => (host.state === "lost" || host.disks.length === 0 ? [] : actions(host.name)))}
          empty=""
        />
      </Section>
      <Section title="Disks">
        <Listing
          label="disks"
          rows={storage.hosts.flatMap(({ name, disks }) => disks.map((disk) => ({ ...disk, host: name })))}
          keyOf={({ id }) => id}
          columns={DISKS}
          actions={dialogs && (({ id }) => actions(id))}
          empty=""
        />
      </Section>
    </Stack>
  );
}
