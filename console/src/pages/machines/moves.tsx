/** Moves of virtual machines: one that is under way, and those that are over. */

import { Button, Content, Progress } from "@patternfly/react-core";
import { api, client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { Details } from "../../parts/details";
import { Listing } from "../../parts/listing";
import { Answered } from "../../parts/trouble";
import { bytes, moment } from "../../parts/words";

type Move = Schemas["GuestMove"];

const PHASES = {
  preparing: "preparing the destination",
  copying: "copying memory",
  switching: "switching over",
} as const;

/** 38 → "38 ms"; 4230 → "4.2 s". */
export const pause = (milliseconds: number) =>
  milliseconds < 1000 ? `${milliseconds} ms` : `${(milliseconds / 1000).toFixed(1)} s`;

/** How far a move is, in a sentence. */
export function far(move: Move): string {
  if (move.phase !== "copying") return "";
  const ends = move["ends-in"];
  return [
    `${bytes(move.left)} of ${bytes(move.total)} remaining at ${bytes(move.rate)}/s.`,
    move.changes > 0 && `Dirty rate: ${bytes(move.changes)}/s.`,
    move.slowed > 0 && `Auto-converge is throttling the guest by ${move.slowed}%.`,
    typeof ends === "number" && `About ${pause(ends)} left.`,
  ]
    .filter(Boolean)
    .join(" ");
}

export function MoveProgress({ move }: { move: Move }) {
  const share = move.total > 0 ? Math.floor((100 * (move.total - move.left)) / move.total) : 0;
  return (
    <Progress
      title={`Migrating to ${move.to}: ${PHASES[move.phase]}`}
      value={move.phase === "switching" ? 100 : share}
      helperText={far(move)}
    />
  );
}

/** Has a machine that moves stay where it is. */
export function CallOff({ machine }: { machine: string }) {
  const act = useAct();
  const at = { params: { path: { role: machine } } };
  const stay = () => answerOf(client.POST("/api/v1/cluster/machines/{role}/stay", at));
  return (
    <Button variant="secondary" className="below" onClick={() => void act(`Migration of ${machine} canceled`, stay)}>
      Cancel migration
    </Button>
  );
}

const number = (milliseconds?: number | null) => (
  <span className="whole">{typeof milliseconds === "number" ? pause(milliseconds) : "n/a"}</span>
);

/** Those of one machine, or of all. */
export function Moves({ machine }: { machine?: string }) {
  const journeys = api.useQuery("get", "/api/v1/cluster/journeys");
  return (
    <Answered of={journeys}>
      {(journeys) => (
        <>
          <Content component="p">
            Downtime is how long the guest was paused for the switchover. Network blackout is how long it was
            unreachable. Longest pause also covers the memory copy.
          </Content>
          <Listing
            label="migrations"
            rows={journeys.filter(({ role }) => !machine || role === machine).reverse()}
            keyOf={({ role, ended }) => `${role} ${ended}`}
            columns={[
              {
                title: "Finished",
                by: ({ ended }) => ended,
                cell: ({ ended }) => moment(ended),
              },
              ...(machine ? [] : [{ title: "VM", by: byRole, cell: byRole }]),
              { title: "Nodes", cell: wayOf },
              {
                title: "Result",
                cell: ({ failed }) => (
                  <>
                    {failed ? "Failed" : "Completed"}
                    <Details lines={[failed]} />
                  </>
                ),
              },
              { title: "Duration", cell: ({ took }) => number(took) },
              { title: "Downtime", cell: ({ stood }) => number(stood) },
              { title: "Network blackout", cell: ({ silent }) => number(silent) },
              { title: "Longest pause", cell: ({ stalled }) => number(stalled) },
            ]}
            empty="No live migrations have been recorded."
          />
        </>
      )}
    </Answered>
  );
}

const wayOf = ({ from, to, network }: Schemas["Journey"]) => (
  <>
    {from} to {to}
    {network && <div>over {network}</div>}
  </>
);

const byRole = ({ role }: Schemas["Journey"]) => role;
