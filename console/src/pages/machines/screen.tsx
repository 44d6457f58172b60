/** The screen of a virtual machine, with its keyboard and pointer, and its serial line. */

import { lazy, type ReactNode, Suspense } from "react";
import { Link } from "wouter";
import { api, type Schemas } from "../../api/client";
import { Answered, Nothing } from "../../parts/trouble";
import { View } from "../../parts/view";
import { useMayAct } from "../cluster/acts";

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
    <View title={title} about={back}>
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
