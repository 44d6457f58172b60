/** The screen of a virtual machine, with its keyboard and pointer, and its serial line. */

import { Button } from "@patternfly/react-core";
import { lazy, type ReactNode, Suspense } from "react";
import { Link } from "wouter";
import { api, type Schemas } from "../../api/client";
import { useAct } from "../../parts/act";
import { useDialog } from "../../parts/job";
import { Menu } from "../../parts/menu";
import { Answered, Nothing } from "../../parts/trouble";
import { View } from "../../parts/view";
import { useMayAct } from "../cluster/acts";
import { ChangeDisc } from "./device-dialogs";
import { drivesOf } from "./devices";
import { start, usePower } from "./power";

/** noVNC is as large as the rest of these pages, and so is xterm.js. */
const Vnc = lazy(() => import("./vnc"));
const Serial = lazy(() => import("./terminal"));

export const ScreenPage = ({ name }: { name: string }) => (
  <Connected name={name} title={`Console of ${name}`}>
    {({ epoch, machine }) =>
      machine.screen ? <Vnc name={name} epoch={epoch ?? 0} /> : <Nothing title="This VM has no graphical console" />
    }
  </Connected>
);

export const SerialPage = ({ name }: { name: string }) => (
  <Connected name={name} title={`Serial console of ${name}`}>
    {({ epoch, guest }) => <Serial name={name} epoch={epoch ?? 0} attended={guest?.attended ?? false} />}
  </Connected>
);

function Controls({ vm }: { vm: Schemas["MachineView"] }) {
  const administrator = useMayAct("administrator");
  const act = useAct();
  const { dialog, open, ask, onClose } = useDialog();
  const power = usePower(vm.role, ask)(vm);
  const isTray = ({ title }: (typeof power)[number]) => /^(Eject|Insert) /.test(String(title));
  const changes = drivesOf(vm)
    .filter(({ bus }) => administrator && bus === "optical")
    .map(({ number, disk }) => ({
      title: `Change disc in drive ${number}`,
      onClick: () => open(<ChangeDisc role={vm.role} number={number} current={disk} onClose={onClose} />),
    }));
  const discs = [...changes, ...power.filter(isTray)];
  return (
    <>
      {vm.node ? (
        <Menu title="Power" items={power.filter((item) => !isTray(item))} />
      ) : (
        <Button onClick={() => void act(`Starting ${vm.role}`, () => start(vm.role))}>Start</Button>
      )}
      {discs.length > 0 && <Menu title="Disc" items={discs} />}
      {dialog}
    </>
  );
}

interface ConnectedProps {
  name: string;
  title: string;
  children: (machine: Schemas["MachineView"]) => ReactNode;
}

function Connected({ name, title, children }: ConnectedProps) {
  const operator = useMayAct("operator");
  const at = { params: { path: { role: name } } };
  const machine = api.useQuery("get", "/api/v1/cluster/machines/{role}", at, { refetchInterval: 2000 });
  const back = <Link href={`/${encodeURIComponent(name)}`}>{name}</Link>;
  return (
    <View title={title} about={back} actions={operator && machine.data && <Controls vm={machine.data} />}>
      {operator ? (
        <Answered of={machine}>
          {(machine) => {
            if (!machine.node) return <Nothing title="The VM is not running" />;
            return <Suspense>{children(machine)}</Suspense>;
          }}
        </Answered>
      ) : (
        <Nothing title="Console access requires the operator or administrator role" />
      )}
    </View>
  );
}
