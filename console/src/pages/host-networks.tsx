/** The bridges, bonds, VLANs and MTUs of a host. */

import { Alert, AlertActionLink, Button, Label, Stack, StackItem } from "@patternfly/react-core";
import type { IAction } from "@patternfly/react-table";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { useDialog } from "../parts/job";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { type Action, ChangeDialog, TITLES } from "./host-networks/dialog";

type Link = Schemas["Link"];

const KINDS: Record<string, string> = { bridge: "Bridge", bond: "Bond", vlan: "VLAN" };

export default function HostNetworks() {
  const network = api.useQuery("get", "/api/v1/host/network", {}, { refetchInterval: 2000 });
  const mayChange = useMay("administrator") && network.data && !network.data.pending;
  const { dialog, open, onClose } = useDialog();
  const links = network.data?.links ?? [];
  const show = (action: Action, link?: Link) => () =>
    open(<ChangeDialog action={action} links={links} link={link} onClose={onClose} />);
  const actions = (link: Link): IAction[] => {
    const offered: (Action | false)[] = ["mtu", !link.addresses.length && "address", link.removable && "remove"];
    return offered.flatMap((action) =>
      action && !link.master ? { title: TITLES[action], onClick: show(action, link) } : [],
    );
  };
  const lower = ({ name, parent }: Link) =>
    parent ?? links.flatMap((port) => (port.master === name ? port.name : [])).join(", ");
  const buttons = (["bridge", "bond", "vlan"] as const).map((action) => (
    <Button key={action} variant={action === "bridge" ? "primary" : "secondary"} onClick={show(action)}>
      {TITLES[action]}
    </Button>
  ));
  return (
    <View
      title="Host networks"
      about="VMs connect to a bridge, which must have the same name on all nodes."
      actions={mayChange && buttons}
    >
      <Answered of={network}>
        {({ manager, pending, undone }) => (
          <Stack hasGutter>
            {pending && <Pending {...pending} />}
            {undone && <Alert isInline component="h2" variant="warning" title={`Note: ${undone}`} />}
            <StackItem>
              <Listing
                label="interfaces"
                rows={links}
                keyOf={({ name }) => name}
                columns={[
                  { title: "Name", by: ({ name }) => name, cell: ({ name }) => name },
                  { title: "Type", cell: ({ kind }) => KINDS[kind] ?? "NIC" },
                  {
                    title: "State",
                    cell: ({ up }) => <Label color={up ? "green" : "grey"}>{up ? "Up" : "Down"}</Label>,
                  },
                  { title: "MTU", cell: ({ mtu }) => mtu },
                  { title: "On", cell: lower },
                  { title: "Addresses", cell: ({ addresses }) => addresses.join(", ") },
                ]}
                actions={mayChange ? actions : undefined}
                empty="This host has no network interface."
              />
              <p className="subtle below">Configured by: {manager}</p>
            </StackItem>
          </Stack>
        )}
      </Answered>
      {dialog}
    </View>
  );
}

function Pending({ id, what, seconds }: Schemas["PendingChange"]) {
  const act = useAct();
  const at = { params: { path: { id } } };
  const keep = () =>
    act("Network change confirmed", () => answerOf(client.POST("/api/v1/host/network/changes/{id}/confirm", at)));
  const undo = () =>
    act("Network change undone", () => answerOf(client.DELETE("/api/v1/host/network/changes/{id}", at)));
  const links = (
    <>
      <AlertActionLink onClick={keep}>Keep the change</AlertActionLink>
      <AlertActionLink onClick={undo}>Undo now</AlertActionLink>
    </>
  );
  return (
    <Alert
      isInline
      component="h2"
      variant="warning"
      title={`Confirm the change: ${what}`}
      actionLinks={useMay("administrator") && links}
    >
      It is in effect, and is undone in {seconds} seconds unless you keep it.
    </Alert>
  );
}
