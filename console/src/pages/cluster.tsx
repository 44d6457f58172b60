/** The failover cluster: how it stands, and what is done with it. */

import { Alert, Button, Flex, Stack } from "@patternfly/react-core";
import { type ReactNode, useState } from "react";
import { Link, Route, Switch } from "wouter";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { Details } from "../parts/details";
import { FormDialog, type Question } from "../parts/dialog";
import { useEdit } from "../parts/edit";
import { Facts } from "../parts/facts";
import { SelectField, TextField } from "../parts/fields";
import { useDialog } from "../parts/job";
import { labelOf } from "../parts/labels";
import { Listing } from "../parts/listing";
import { isMember } from "../parts/member";
import { useMay } from "../parts/session";
import { Theirs } from "../parts/theirs";
import { Answered, Nothing, Trouble } from "../parts/trouble";
import { View } from "../parts/view";
import { isNetwork } from "../parts/words";
import { Acts, type Asked, type Cluster, useMayAct } from "./cluster/acts";
import { AddDisk } from "./cluster/add-disk";
import { AddRole } from "./cluster/add-role";
import { Create, SENSITIVITIES } from "./cluster/create";
import { CreationPage, useCreation } from "./cluster/creation";
import { Dns } from "./cluster/dns";
import { lifecycleActions } from "./cluster/lifecycle";
import { MaintenanceNotices, useClusterActions } from "./cluster/maintenance";
import { AddNode, SetWitness, witnessOf } from "./cluster/members";
import { MoveRules } from "./cluster/moves";
import { NodePage, Nodes } from "./cluster/nodes";
import { Reach } from "./cluster/reach";
import { RolePage, Roles } from "./cluster/roles";
import { Actions, Events, Part, State } from "./cluster/shown";
import { MakeToken } from "./cluster/token";

export default function ClusterPages() {
  return (
    <Switch>
      <Route path="/new">
        <Create />
      </Route>
      <Route path="/creation">
        <CreationPage />
      </Route>
      <Route path="/role/:name">
        {({ name }) => (
          <Within>{(cluster) => <RolePage cluster={cluster} name={decodeURIComponent(name ?? "")} />}</Within>
        )}
      </Route>
      <Route path="/node/:name">
        {({ name }) => (
          <Within>{(cluster) => <NodePage cluster={cluster} name={decodeURIComponent(name ?? "")} />}</Within>
        )}
      </Route>
      <Route>
        <Within>{(cluster) => <Overview cluster={cluster} />}</Within>
      </Route>
    </Switch>
  );
}

interface WithinProps {
  children: (cluster: Cluster) => ReactNode;
  /** Shown where this host belongs to none. */
  without?: ReactNode;
}

/** The cluster that this host is in, as it stands. */
export function Within({ children, without }: WithinProps) {
  const host = api.useQuery("get", "/api/v1/host");
  const member = isMember(host.data);
  const cluster = api.useQuery("get", "/api/v1/cluster", {}, { refetchInterval: 2000, enabled: member });
  // A SAN that only lends disks to a cluster knows nothing of it.
  if (host.data && (!member || (cluster.error && !host.data.cluster))) return without ?? <Without host={host.data} />;
  if (host.error && !host.data) return <Trouble error={host.error} />;
  return (
    <Acts.Provider value={Boolean(host.data?.cluster)}>
      <Answered of={cluster}>{children}</Answered>
    </Acts.Provider>
  );
}

/** A page that only a node of a cluster can show. */
export function OnNode({ title, children }: { title: string; children: WithinProps["children"] }) {
  const isNode = api.useQuery("get", "/api/v1/host").data?.cluster;
  const without = (
    <View title={title}>
      <Nothing title="This host is not a cluster node">
        Open this page on a node, or <a href="#/cluster">set up a cluster</a>.
      </Nothing>
    </View>
  );
  return <Within without={without}>{(cluster) => (isNode ? children(cluster) : without)}</Within>;
}

function Overview({ cluster }: { cluster: Cluster }) {
  const administrator = useMayAct("administrator");
  const [changing, setChanging] = useState(false);
  const dialogs = useDialog();
  const actions = [
    ...useClusterActions(cluster, dialogs.ask),
    ...(administrator ? lifecycleActions(cluster, dialogs) : []),
  ];
  return (
    <View
      title={`Cluster ${cluster.name}`}
      about={cluster.addresses.length > 0 && `Cluster address: ${cluster.addresses.join(", ")}`}
      actions={
        <>
          <TokenButton />
          {administrator && (
            <Button variant="secondary" onClick={() => setChanging(true)}>
              Edit
            </Button>
          )}
          <Actions items={actions} />
        </>
      }
    >
      <Parts cluster={cluster} ask={dialogs.ask} />
      {dialogs.dialog}
      {changing && <Change cluster={cluster} onClose={() => setChanging(false)} />}
    </View>
  );
}

function Change({ cluster, onClose }: { cluster: Cluster; onClose: () => void }) {
  const settable = ({ name, addresses, sensitivity, freeze_timeout }: Cluster) => ({
    name,
    addresses,
    sensitivity,
    freeze_timeout,
  });
  const [values, setValues] = useState(settable(cluster));
  const [addresses, setAddresses] = useState(cluster.addresses.join(" "));
  const wanted = addresses.split(/[\s,]+/).filter(Boolean);
  const wrong = !wanted.every(isNetwork) && "Include the prefix length, such as 10.0.0.100/24.";
  const edit = useEdit({
    was: cluster,
    of: settable,
    read: () => client.GET("/api/v1/cluster"),
    save: (headers) => answerOf(client.PATCH("/api/v1/cluster", { body: { ...values, addresses: wanted }, headers })),
  });
  return (
    <FormDialog
      title="Edit cluster"
      save="Save"
      wrong={!values.name.trim() || Boolean(wrong)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <TextField label="Name" value={values.name} onChange={(name) => setValues({ ...values, name })} required />
      <TextField
        label="Cluster addresses"
        value={addresses}
        onChange={setAddresses}
        help="Unused IP addresses for managing the cluster, separated by spaces. They fail over between nodes."
        wrong={wrong}
      />
      <SelectField
        label="Heartbeat timeout"
        value={values.sensitivity}
        onChange={(value) => setValues({ ...values, sensitivity: value as Schemas["Sensitivity"] })}
        options={SENSITIVITIES}
      />
      {cluster.freeze_timeout && (
        <TextField
          label="Guest freeze timeout"
          value={String(values.freeze_timeout || "")}
          onChange={(text) => setValues({ ...values, freeze_timeout: Number.parseInt(text, 10) || 0 })}
          help="Seconds, from 1 to 600, that a guest may take to freeze its file systems for a snapshot or backup."
        />
      )}
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}

/** Lets another host ask one thing of this one. */
function TokenButton() {
  const administrator = useMay("administrator");
  const [open, setOpen] = useState(false);
  if (!administrator) return null;
  return (
    <>
      <Button variant="secondary" onClick={() => setOpen(true)}>
        Create host token
      </Button>
      {open && <MakeToken onClose={() => setOpen(false)} />}
    </>
  );
}

/** A host that belongs to none. */
function Without({ host }: { host: Schemas["HostView"] }) {
  const administrator = useMay("administrator");
  const reached = host.listen.length > 0;
  return (
    <View title="Cluster">
      <Nothing title="This host is not in a cluster">
        In a failover cluster, hosts share disks. If a node fails, its services and VMs restart on another node.
      </Nothing>
      {administrator && !reached && <Reach />}
      {administrator && reached && (
        <>
          <Link href="/new" asChild>
            <Button component="a">Create cluster</Button>
          </Link>{" "}
          <TokenButton />
        </>
      )}
    </View>
  );
}

function Parts({ cluster, ask }: { cluster: Cluster; ask: Asked }) {
  const [adding, setAdding] = useState<"role" | "disk" | "node" | "witness">();
  const administrator = useMayAct("administrator");
  const add = (what: typeof adding, words: string) =>
    administrator && (
      <Button variant="secondary" className="below" onClick={() => setAdding(what)}>
        {words}
      </Button>
    );
  return (
    <Stack hasGutter>
      {!cluster.quorum && (
        <Alert
          isInline
          variant="danger"
          title="The cluster has no quorum. Roles are stopped, and no changes are possible."
        >
          Start the hosts that are down. Only if they are permanently lost, choose Actions, Force quorum.
        </Alert>
      )}
      <MaintenanceNotices cluster={cluster} />
      {cluster.shortage && (
        <Alert isInline variant="warning" title="Not enough capacity to tolerate a node failure">
          {`${cluster.shortage}. Add memory or a node, or stop VMs that are not needed.`}
        </Alert>
      )}
      <Part title="Summary">
        <Glance cluster={cluster} />
      </Part>
      <Part title="Roles">
        <Roles cluster={cluster} ask={ask} />
        {add("role", "Create role")}
      </Part>
      <Part title="Nodes">
        <Nodes cluster={cluster} ask={ask} />
        <Flex columnGap={{ default: "columnGapSm" }}>
          {add("node", "Add node")}
          {add("witness", witnessOf(cluster) ? "Replace witness" : "Set witness")}
        </Flex>
      </Part>
      <Part title="Cluster disks">
        <Disks cluster={cluster} ask={ask} />
        {add("disk", "Add disk")}
      </Part>
      <Part title="Networks">
        <Networks cluster={cluster} />
      </Part>
      <Part title="DNS">
        <Dns cluster={cluster} ask={ask} />
      </Part>
      <Part title="Live migration settings">
        <MoveRules cluster={cluster} />
      </Part>
      <Part title="Recent events">
        <Events events={cluster.events} />
      </Part>
      {adding === "role" && <AddRole cluster={cluster} onClose={() => setAdding(undefined)} />}
      {adding === "disk" && <AddDisk onClose={() => setAdding(undefined)} />}
      {adding === "node" && <AddNode onClose={() => setAdding(undefined)} />}
      {adding === "witness" && <SetWitness cluster={cluster} onClose={() => setAdding(undefined)} />}
    </Stack>
  );
}

function Glance({ cluster }: { cluster: Cluster }) {
  const creation = useCreation().data?.creation;
  const voters = cluster.voters.map(
    ({ name, witness, silent }) => `${name}${witness ? " (witness)" : ""}${silent ? " (not responding)" : ""}`,
  );
  const disk = cluster.disk_witness;
  const reasons = cluster.voters.map(({ name, silent }) => silent && `${name}: ${silent}`);
  return (
    <Facts
      facts={[
        ["Quorum", cluster.quorum ? "Yes" : "No"],
        ["Leader", cluster.leader ?? "None"],
        [
          "Voters",
          <>
            {voters.join(", ")}
            <Details lines={reasons} />
          </>,
        ],
        [
          "Witness disk",
          disk && (
            <>
              {`LUN ${disk.lun} of ${disk.target}, `}
              {disk.error ? `unusable from ${cluster.told_by}` : disk.holder ? `held by ${disk.holder}` : "not held"}
              <Details lines={[disk.error]} />
            </>
          ),
        ],
        ["Heartbeat timeout", labelOf(cluster.sensitivity)],
        ["Reported by", cluster.told_by],
        [
          "Creation report",
          creation && (
            <Link key="report" href="/creation">
              View report
            </Link>
          ),
        ],
      ]}
    />
  );
}

function Disks({ cluster, ask }: { cluster: Cluster; ask: Asked }) {
  const administrator = useMayAct("administrator");
  const removal = (disk: string): Question => ({
    title: `Remove cluster disk ${disk}?`,
    lost: "The cluster no longer controls access to the disk. The data on the disk is kept.",
    act: "Remove",
    done: `Cluster disk ${disk} removed`,
    work: () => answerOf(client.DELETE("/api/v1/cluster/disks/{disk}", { params: { path: { disk } } })),
  });
  return (
    <Listing
      label="cluster disks"
      rows={cluster.disks}
      keyOf={(disk) => disk.name}
      columns={[
        { title: "Name", by: (disk) => disk.name, cell: (disk) => disk.name },
        {
          title: "Target and LUN",
          cell: (disk) =>
            disk.pool ? (
              <a href={disk.iso ? "#/isos" : "#/storage"}>{`In pool ${disk.pool}`}</a>
            ) : (
              <span className="exact">{disk.unit}</span>
            ),
        },
        { title: "Owner", cell: (disk) => disk.owner ?? "None" },
        { title: "Role", cell: (disk) => disk.role ?? "None" },
        { title: "SAN", cell: (disk) => disk.gateways?.join(", ") || disk.san || "Third-party" },
      ]}
      actions={(disk) =>
        administrator && !disk.pool ? [{ title: "Remove", isDanger: true, onClick: () => ask(removal(disk.name)) }] : []
      }
      empty={
        <>
          Add a LUN that all nodes can reach, or <a href="#/storage">create a disk in a pool</a>.
        </>
      }
    />
  );
}

const PURPOSES = [
  ["client", "Cluster and client"],
  ["cluster", "Cluster only"],
  ["storage", "Storage"],
  ["migration", "Live migration"],
] as const;

function Networks({ cluster }: { cluster: Cluster }) {
  const administrator = useMayAct("administrator");
  const act = useAct();
  const down = cluster.nodes.filter(({ state }) => state === "down").map(({ name }) => name);
  return (
    <Listing
      label="networks"
      rows={cluster.networks}
      keyOf={(network) => network.subnet}
      columns={[
        { title: "Subnet", by: (network) => network.subnet, cell: (network) => network.subnet },
        { title: "Use", cell: (network) => PURPOSES.find(([role]) => role === network.role)?.[1] },
        { title: "Status", cell: (network) => <State state={network.state} /> },
        { title: "Unreachable nodes", cell: (network) => [...down, ...network.silent].join(", ") || "None" },
      ]}
      actions={({ subnet, role: now }) =>
        administrator
          ? PURPOSES.filter(([role]) => role !== now).map(([role, words]) => ({
              title: `Set use: ${words}`,
              onClick: () =>
                void act(`Use of network ${subnet} set to "${words}"`, () =>
                  answerOf(client.PUT("/api/v1/cluster/networks", { body: { subnet, role } })),
                ),
            }))
          : []
      }
      empty="No cluster networks were detected."
    />
  );
}
