/** Makes a virtual machine of cluster disks. */

import { Alert, Form, Stack, Title, Wizard, WizardStep } from "@patternfly/react-core";
import { type ReactNode, useState } from "react";
import { Link, useLocation } from "wouter";
import { client, type Schemas } from "../../api/client";
import { once } from "../../parts/act";
import { Facts } from "../../parts/facts";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { yesNo } from "../../parts/labels";
import { useReview } from "../../parts/review";
import { Nothing, Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";
import type { Cluster } from "../cluster/acts";
import { isPlace, PlaceFields, placeOf, textOf } from "../cluster/places";
import { isSize, SizeFields, sizeText } from "./size";

/** What is wrong with a name; a role has the same rules. */
const wrongName = (name: string, cluster: Cluster) =>
  (name !== "" &&
    !/^[a-z0-9][\w.-]{0,63}$/i.test(name) &&
    "Use up to 64 letters, digits, dots, hyphens and underscores, starting with a letter or digit.") ||
  (cluster.roles.some((role) => role.name === name) && "A VM or role with this name already exists.");

/** What a machine can have a cluster disk for, beside the one that it starts from. */
const USES: (readonly [string, string])[] = [
  ["", "Not used"],
  ["disk", "Additional disk"],
  ["optical", "CD-ROM (installation image)"],
  ["memory", "State disk (saves the VM's memory when it stops)"],
];
const NOTES: readonly [string, string] = ["variables", "EFI disk (stores UEFI variables)"];

export function Create({ cluster }: { cluster: Cluster }) {
  const [, go] = useLocation();
  const [values, setValues] = useState({
    name: "",
    processors: "2",
    memory: "2 GiB",
    firmware: "bios" as Schemas["VirtualFirmware"],
    screen: true,
    localTime: false,
    first: "",
    bus: "virtio" as Schemas["VirtualBus"],
  });
  const [uses, setUses] = useState<Record<string, string>>({});
  const [bridges, setBridges] = useState<string[]>([]);
  const [place, setPlace] = useState(placeOf());
  const change = (to: Partial<typeof values>) => setValues({ ...values, ...to });
  const uefi = values.firmware === "uefi";
  const free = cluster.disks.filter((disk) => !disk.role).map(({ name }) => name);
  const usedAs = (use: string) => free.filter((disk) => disk !== values.first && uses[disk] === use);
  /** Of these one is enough. */
  const twice = (use: string | undefined) =>
    (use === "memory" || use === "variables") && usedAs(use).length > 1 && "Select only one disk for this purpose.";
  const wrong = wrongName(values.name, cluster);
  const body = {
    name: values.name,
    ...sizeText(values),
    firmware: values.firmware,
    screen: values.screen,
    local_time: values.localTime,
    disks: [values.first, ...usedAs("disk")].filter(Boolean),
    bus: values.bus,
    optical: usedAs("optical"),
    memory_on: usedAs("memory")[0] ?? null,
    variables: (uefi && usedAs("variables")[0]) || null,
    cards: bridges.map((bridge) => ({ bridge })),
    role: textOf(place),
  };
  const review = useReview("Create VM", async () => {
    await once((headers) => client.POST("/api/v1/cluster/machines", { body, headers }));
    go(`/${encodeURIComponent(body.name)}`);
  });
  const step = (id: string, title: string, stop: boolean, fields: ReactNode) => (
    <WizardStep key={id} id={id} name={title} footer={{ isNextDisabled: stop }}>
      <Title headingLevel="h2">{title}</Title>
      <Form onSubmit={(event) => event.preventDefault()}>{fields}</Form>
    </WizardStep>
  );
  return (
    <View title="Create virtual machine" about={<Link href="/">Virtual machines</Link>}>
      <Wizard
        isVisitRequired
        onStepChange={review.reset}
        className="steps"
        navAriaLabel="Steps"
        onClose={() => go("/")}
      >
        {step(
          "size",
          "General",
          !values.name || Boolean(wrong) || !isSize(values),
          <>
            <TextField label="Name" value={values.name} onChange={(name) => change({ name })} wrong={wrong} required />
            <SizeFields size={values} change={change} />
            <SelectField
              label="Firmware"
              value={values.firmware}
              onChange={(firmware) => change({ firmware: firmware as typeof values.firmware })}
              options={[
                ["bios", "BIOS"],
                ["uefi", "UEFI (requires the ovmf package on every node)"],
              ]}
            />
            <CheckField
              label="Graphical console"
              help="Adds a display, keyboard and mouse that you can use in the browser."
              value={values.screen}
              onChange={(screen) => change({ screen })}
            />
            <CheckField
              label="Use local time for the RTC"
              help="Recommended for Windows guests."
              value={values.localTime}
              onChange={(localTime) => change({ localTime })}
            />
          </>,
        )}
        {step(
          "disks",
          "Disks",
          !values.first || free.some((disk) => twice(uses[disk])),
          free.length ? (
            <>
              <SelectField
                label="Boot disk"
                value={values.first}
                onChange={(first) => change({ first })}
                options={[["", "Select a cluster disk"], ...free.map((disk) => [disk, disk] as const)]}
                help="A disk with an installed operating system, or an empty disk. With an empty disk, the VM boots from CD-ROM."
              />
              <SelectField
                label="Disk bus"
                value={values.bus}
                onChange={(bus) => change({ bus: bus as typeof values.bus })}
                options={[
                  ["virtio", "VirtIO (fastest; Windows needs drivers)"],
                  ["sata", "SATA (most compatible)"],
                ]}
              />
              {free
                .filter((disk) => values.first && disk !== values.first)
                .map((disk) => (
                  <SelectField
                    key={disk}
                    label={disk}
                    value={uses[disk] ?? ""}
                    onChange={(use) => setUses({ ...uses, [disk]: use })}
                    options={uefi ? [...USES, NOTES] : USES}
                    wrong={twice(uses[disk])}
                  />
                ))}
            </>
          ) : (
            <Nothing title="No cluster disk is available">
              <a href="#/cluster">Add a cluster disk</a> for this VM first.
            </Nothing>
          ),
        )}
        {step("network", "Network", false, <Bridges cluster={cluster} chosen={bridges} onChange={setBridges} />)}
        {step(
          "place",
          "Placement",
          !isPlace(place, cluster),
          <PlaceFields cluster={cluster} values={place} change={(to) => setPlace({ ...place, ...to })} />,
        )}
        <WizardStep id="review" name="Review" footer={review.footer}>
          <Review body={body} error={review.error} />
        </WizardStep>
      </Wizard>
    </View>
  );
}

const WITHOUT = (
  <Alert isInline variant="warning" title="This VM has no NIC. It is accessible only through its consoles." />
);

interface BridgesProps {
  cluster: Cluster;
  chosen: string[];
  onChange: (bridges: string[]) => void;
}

/** Bridges that the nodes have; each one that is chosen gets a network card. */
function Bridges({ cluster, chosen, onChange }: BridgesProps) {
  const rooms = cluster.nodes.flatMap(({ name, machines }) => (machines ? [{ name, bridges: machines.bridges }] : []));
  const all = [...new Set(rooms.flatMap(({ bridges }) => bridges))].sort();
  const without = (bridge: string) => rooms.filter(({ bridges }) => !bridges.includes(bridge)).map(({ name }) => name);
  return (
    <>
      {all.map((bridge) => (
        <CheckField
          key={bridge}
          label={`Add a NIC on bridge ${bridge}`}
          help={
            without(bridge).length
              ? `The VM cannot run on nodes that lack this bridge: ${without(bridge).join(", ")}.`
              : undefined
          }
          value={chosen.includes(bridge)}
          onChange={(is) => onChange(is ? [...chosen, bridge] : chosen.filter((each) => each !== bridge))}
        />
      ))}
      {!all.length && <p>No bridges were found. Create a bridge with the same name on every node.</p>}
      {!chosen.length && WITHOUT}
    </>
  );
}

function Review({ body, error }: { body: Schemas["NewMachine"]; error: unknown }) {
  return (
    <Stack hasGutter>
      <Title headingLevel="h2">Review</Title>
      <Facts
        facts={[
          ["Name", body.name],
          ["vCPUs", body.processors],
          ["Memory", `${body.memory} MiB`],
          ["Firmware", body.firmware === "uefi" ? "UEFI" : "BIOS"],
          ["Disks", body.disks?.join(", ")],
          ["CD-ROM drives", body.optical?.join(", ")],
          ["State disk", body.memory_on],
          ["NICs", body.cards?.map(({ bridge }) => bridge).join(", ") || "None"],
          ["Graphical console", yesNo(body.screen)],
          ["Start after", body.role?.after?.join(", ")],
        ]}
      />
      {!body.cards?.length && WITHOUT}
      {error !== undefined && <Trouble error={error} />}
    </Stack>
  );
}
