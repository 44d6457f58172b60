/** Targets: the list, one of them, and the wizard that adds one. */

import { Button, Label } from "@patternfly/react-core";
import { useState } from "react";
import { Link, Route, Switch } from "wouter";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { Ask, type Question } from "../parts/dialog";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { some } from "../parts/words";
import { ClusterUse } from "./targets/cluster-use";
import { TargetPage } from "./targets/target";
import { Wizard } from "./targets/wizard";

export default function Targets() {
  return (
    <Switch>
      <Route path="/new">
        <Wizard />
      </Route>
      <Route path="/at/:name">{({ name }) => <TargetPage name={decodeURIComponent(name ?? "")} />}</Route>
      <Route>
        <All />
      </Route>
    </Switch>
  );
}

/** Its alias, or what its own name ends with. */
const called = ({ alias, name }: Schemas["TargetView"]) => alias ?? name.split(":").pop() ?? name;

export const placeOf = (target: string) => `/at/${encodeURIComponent(target)}`;

function All() {
  const targets = api.useQuery("get", "/api/v1/targets", {}, { refetchInterval: 5000 });
  const operator = useMay("operator");
  const [question, setQuestion] = useState<Question>();
  const add = (
    <Link href="/new" asChild>
      <Button component="a">Create target</Button>
    </Link>
  );
  return (
    <View title="Targets" about="An iSCSI target presents one or more LUNs to initiators." actions={operator && add}>
      <Answered of={targets}>
        {(targets) => (
          <Listing
            label="targets"
            rows={targets}
            keyOf={(target) => target.name}
            columns={[
              {
                title: "Name",
                by: called,
                cell: (target) => <Link href={placeOf(target.name)}>{called(target)}</Link>,
              },
              {
                title: "IQN",
                by: (target) => target.name,
                cell: ({ name }) => <span className="exact">{name}</span>,
              },
              { title: "LUNs", by: (target) => target.lun?.length ?? 0, cell: (target) => target.lun?.length ?? 0 },
              { title: "Sessions", by: (target) => target.sessions, cell: (target) => target.sessions },
              {
                title: "Authentication",
                cell: (target) =>
                  target.authentication.accounts?.length ? <Label color="green">CHAP</Label> : <Label>None</Label>,
              },
            ]}
            actions={(target) =>
              operator ? [{ title: "Delete", isDanger: true, onClick: () => setQuestion(removal(target)) }] : []
            }
            empty={
              operator
                ? "Create a target to present storage to initiators."
                : "An operator or administrator can create a target."
            }
          />
        )}
      </Answered>
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

export function removal(target: Schemas["TargetView"]): Question {
  const luns = target.lun?.map((lun) => lun.device).join(", ");
  return {
    title: `Delete target ${target.alias ?? target.name}?`,
    lost: (
      <>
        <ClusterUse devices={target.lun?.map((lun) => lun.device) ?? []} />
        {target.sessions > 0 && (
          <p>
            This disconnects {some(target.sessions, "session")}. The initiators lose access to the disks immediately.
          </p>
        )}
        <p>{luns ? `These devices and their data are kept: ${luns}.` : "The target has no LUNs."}</p>
      </>
    ),
    act: "Delete",
    done: `Target ${called(target)} deleted`,
    work: () => answerOf(client.DELETE("/api/v1/targets/{target}", { params: { path: { target: target.name } } })),
  };
}
