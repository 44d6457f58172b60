/** Where a role may run, and when it starts: fields that all kinds of roles have. */

import type { Schemas } from "../../api/client";
import { CheckField, SelectField, TextField } from "../../parts/fields";
import { listOf } from "../../parts/words";
import type { Cluster } from "./acts";

type RoleText = Schemas["RoleText"];

/** For how many seconds a role waits at most for those that come first. */
const DELAY_MAX = 3600;

const PRIORITIES = [
  ["high", "High"],
  ["medium", "Medium"],
  ["low", "Low"],
] as const;

/** What these fields have of a role, or of one to be made. */
export const placeOf = (role?: RoleText) => ({
  preferred: role?.preferred ?? [],
  possible: role?.possible ?? [],
  priority: role?.priority ?? "medium",
  back: role?.failback.when ?? "never",
  apart: (role?.apart ?? []).join(" "),
  after: (role?.after ?? []).join(" "),
  delay: String(role?.delay ?? 0),
});

export type Place = ReturnType<typeof placeOf>;

/** The same as the service wants it; `was`: what the role was. */
export const textOf = ({ back, apart, after, delay, ...same }: Place, was?: RoleText) => ({
  ...same,
  failback: was && back === was.failback.when ? was.failback : ({ when: back } as Schemas["Failback"]),
  apart: listOf(apart),
  after: listOf(after),
  delay: Number(delay) || null,
});

const may = ({ possible }: Place, node: string) => !possible.length || possible.includes(node);

const wrongOf = ({ after, delay }: Place, cluster: Cluster) => ({
  after:
    listOf(after).some((name) => !cluster.roles.some((role) => role.name === name)) &&
    "Enter the names of existing roles.",
  delay: !(/^\d+$/.test(delay) && Number(delay) <= DELAY_MAX) && `Enter a number from 0 to ${DELAY_MAX}.`,
});

/** Whether a role can be like that. */
export const isPlace = (values: Place, cluster: Cluster) =>
  cluster.nodes.some((node) => may(values, node.name)) && !Object.values(wrongOf(values, cluster)).some(Boolean);

interface Props {
  cluster: Cluster;
  values: Place;
  change: (to: Partial<Place>) => void;
}

export function PlaceFields({ cluster, values, change }: Props) {
  const nodes = cluster.nodes.map((node) => node.name);
  const wrong = wrongOf(values, cluster);
  return (
    <>
      <SelectField
        label="Preferred owner"
        value={values.preferred[0] ?? ""}
        onChange={(node) =>
          change({ preferred: node ? [node, ...values.preferred.filter((each) => each !== node)] : [] })
        }
        options={[["", "Any node"], ...nodes.filter((node) => may(values, node)).map((node) => [node, node] as const)]}
      />
      <SelectField
        label="Failback"
        value={values.back}
        onChange={(back) => change({ back: back as Place["back"] })}
        options={[
          ["never", "Never"],
          ["at-once", "Immediate: when the preferred owner is available"],
          ...(values.back === "between" ? ([["between", "Scheduled: during the configured hours"]] as const) : []),
        ]}
      />
      {nodes.map((node) => (
        <CheckField
          key={node}
          label={`Possible owner: ${node}`}
          value={may(values, node)}
          onChange={(is) => {
            const chosen = nodes.filter((each) => (each === node ? is : may(values, each)));
            // None named: every one, also those that come later.
            if (chosen.length) change({ possible: chosen.length === nodes.length ? [] : chosen });
          }}
        />
      ))}
      <SelectField
        label="Priority"
        value={values.priority}
        onChange={(priority) => change({ priority: priority as Place["priority"] })}
        options={[...PRIORITIES]}
        help="Roles with a higher priority are placed first."
      />
      <TextField
        label="Anti-affinity groups"
        value={values.apart}
        onChange={(apart) => change({ apart })}
        help="Group names, separated by spaces. Roles in the same group run on different nodes when possible."
      />
      <TextField
        label="Start after"
        value={values.after}
        onChange={(after) => change({ after })}
        wrong={wrong.after}
        help="Roles to start first, separated by spaces. A role that cannot run is skipped."
      />
      <TextField
        label="Start delay (seconds)"
        type="number"
        value={values.delay}
        onChange={(delay) => change({ delay })}
        wrong={wrong.delay}
      />
    </>
  );
}
