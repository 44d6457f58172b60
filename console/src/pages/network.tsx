/** Every interface of the host, and where initiators are listened to. */

import { Button, Card, CardBody, CardTitle, Label, Stack, StackItem } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../api/client";
import { answerOf, useAct } from "../parts/act";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { SelectField, TextField } from "../parts/fields";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { some } from "../parts/words";
import { Drain, resume } from "./network/drain";
import { Isns } from "./network/isns";

type Portal = Schemas["PortalView"];

export default function Network() {
  const interfaces = api.useQuery("get", "/api/v1/host/interfaces");
  const portals = api.useQuery("get", "/api/v1/portals", {}, { refetchInterval: 5000 });
  const operator = useMay("operator");
  const [adding, setAdding] = useState(false);
  const at = (address: string) => {
    const plain = address.split("/")[0];
    const here = (portals.data ?? []).filter(
      (portal) => [plain, "0.0.0.0", "::"].includes(portal.address) && portal.enabled,
    );
    return here.map((portal) => portal.name).join(", ");
  };
  return (
    <View
      title="Network"
      about="Portals are the addresses that initiators connect to."
      actions={operator && <Button onClick={() => setAdding(true)}>Create portal</Button>}
    >
      <Stack hasGutter>
        <StackItem>
          <Card>
            <CardTitle component="h2">Portals</CardTitle>
            <CardBody>
              <Answered of={portals}>{(portals) => <Portals portals={portals} />}</Answered>
            </CardBody>
          </Card>
        </StackItem>
        <StackItem>
          <Isns />
        </StackItem>
        <StackItem>
          <Card>
            <CardTitle component="h2">Interfaces</CardTitle>
            <CardBody>
              <Answered of={interfaces}>
                {(interfaces) => (
                  <Listing
                    label="interfaces"
                    rows={interfaces}
                    keyOf={(each) => each.name}
                    columns={[
                      { title: "Name", by: (each) => each.name, cell: (each) => each.name },
                      {
                        title: "Status",
                        cell: (each) => <Label color={each.up ? "green" : "grey"}>{each.up ? "Up" : "Down"}</Label>,
                      },
                      { title: "Addresses", cell: (each) => each.addresses.join(", ") || "None" },
                      { title: "MTU", by: (each) => each.mtu, cell: (each) => each.mtu },
                      { title: "Portals", cell: (each) => each.addresses.map(at).filter(Boolean).join(", ") || "None" },
                    ]}
                    empty="No network interfaces were found."
                  />
                )}
              </Answered>
            </CardBody>
          </Card>
        </StackItem>
      </Stack>
      {adding && (
        <Add
          taken={(portals.data ?? []).map((portal) => portal.name)}
          interfaces={interfaces.data ?? []}
          onClose={() => setAdding(false)}
        />
      )}
    </View>
  );
}

function Portals({ portals }: { portals: Portal[] }) {
  const operator = useMay("operator");
  const act = useAct();
  const [question, setQuestion] = useState<Question>();
  const [draining, setDraining] = useState<Portal>();
  const enable = (portal: Portal, enabled: boolean) => () =>
    answerOf(
      client.PATCH("/api/v1/portals/{portal}", { params: { path: { portal: portal.name } }, body: { enabled } }),
    );
  const lost = (portal: Portal) =>
    portal.connections
      ? `This closes ${some(portal.connections, "connection")} immediately. Initiators without another path lose access to their disks.`
      : "No initiators are connected to this portal.";
  const disabling = (portal: Portal): Question => ({
    title: `Disable portal ${portal.name}?`,
    lost: lost(portal),
    act: "Disable",
    done: `Portal ${portal.name} disabled`,
    work: enable(portal, false),
  });
  const removal = (portal: Portal): Question => ({
    title: `Delete portal ${portal.name}?`,
    lost: lost(portal),
    act: "Delete",
    done: `Portal ${portal.name} deleted`,
    work: () => answerOf(client.DELETE("/api/v1/portals/{portal}", { params: { path: { portal: portal.name } } })),
  });
  return (
    <>
      <Listing
        label="portals"
        rows={portals}
        keyOf={(portal) => portal.name}
        columns={[
          { title: "Name", by: (portal) => portal.name, cell: (portal) => portal.name },
          { title: "Address", by: (portal) => portal.address, cell: (portal) => portal.address },
          { title: "Port", by: (portal) => portal.port, cell: (portal) => portal.port },
          {
            title: "Status",
            cell: (portal) => (
              <Label color={portal.drain ? "orange" : portal.listening ? "green" : portal.enabled ? "red" : "grey"}>
                {stateOf(portal)}
              </Label>
            ),
          },
          { title: "Connections", by: (portal) => portal.connections, cell: (portal) => portal.connections },
        ]}
        actions={(portal) =>
          operator
            ? [
                portal.drain
                  ? {
                      title: "Resume",
                      onClick: () => void act(`Portal ${portal.name} resumed`, resume(portal)),
                    }
                  : { title: "Drain", onClick: () => setDraining(portal) },
                portal.enabled
                  ? { title: "Disable", isDanger: true, onClick: () => setQuestion(disabling(portal)) }
                  : { title: "Enable", onClick: () => void act(`Portal ${portal.name} enabled`, enable(portal, true)) },
                { title: "Delete", isDanger: true, onClick: () => setQuestion(removal(portal)) },
              ]
            : []
        }
        empty="Initiators cannot connect until you create a portal."
      />
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
      {draining && <Drain portal={draining} onClose={() => setDraining(undefined)} />}
    </>
  );
}

function stateOf(portal: Portal): string {
  if (!portal.enabled) return "Disabled";
  if (!portal.listening) return "Not listening";
  return portal.drain ? "Drained" : "Listening";
}

function Add({
  taken,
  interfaces,
  onClose,
}: {
  taken: string[];
  interfaces: Schemas["InterfaceView"][];
  onClose: () => void;
}) {
  const free = Array.from({ length: taken.length + 1 }, (_, number) => `portal${number}`).find(
    (name) => !taken.includes(name),
  );
  const [name, setName] = useState(free ?? "");
  const [address, setAddress] = useState("");
  const [port, setPort] = useState("3260");
  const wrongPort =
    !(/^\d+$/.test(port) && Number(port) >= 1 && Number(port) <= 65535) && "Enter a port from 1 to 65535.";
  const addresses = interfaces.flatMap((each) =>
    each.addresses
      .map((address) => address.split("/")[0] ?? "")
      .filter((address) => !address.startsWith("fe80"))
      .map((address) => [address, `${address} (${each.name})`] as const),
  );
  const save = () => answerOf(client.POST("/api/v1/portals", { body: { name, address, port: Number(port) } }));
  return (
    <FormDialog
      title="Create portal"
      save="Create portal"
      wrong={!name || !address || Boolean(wrongPort)}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" value={name} onChange={setName} required />
      <SelectField
        label="Address"
        value={address}
        onChange={setAddress}
        options={[
          ["", "Select an address"],
          ...addresses,
          ["0.0.0.0", "All addresses (IPv4)"],
          ["::", "All addresses (IPv6)"],
        ]}
      />
      <TextField label="Port" type="number" value={port} onChange={setPort} wrong={wrongPort} required />
    </FormDialog>
  );
}
