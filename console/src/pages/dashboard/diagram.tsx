/** Draws a topology. The rows of a column have equal heights, so the links need no measuring. */

import { Label } from "@patternfly/react-core";
import { type Box, type Column, type Graph, shortened, unknown } from "./graph";

const COLORS = { ok: "green", warning: "orange", critical: "red", idle: "grey" } as const;

/** With `stale`, every state is shown as unknown. */
export function Diagram({ label, graph, stale }: { label: string; graph: Graph; stale: boolean }) {
  const shown = ({ title, boxes }: Column) => ({ title, boxes: shortened(stale ? boxes.map(unknown) : boxes) });
  const [left, middle, right] = [shown(graph[0]), shown(graph[1]), shown(graph[2])];
  return (
    <figure className="diagram" aria-label={label}>
      <Boxes {...left} />
      <Links from={left.boxes} to={middle.boxes} x={0} />
      <Boxes {...middle} />
      <Links from={right.boxes} to={middle.boxes} x={100} />
      <Boxes {...right} />
    </figure>
  );
}

function Boxes({ title, boxes }: Column) {
  return (
    <>
      <h3 className="subtle">{title}</h3>
      <ul aria-label={title}>
        {boxes.map(({ name, state, tone, notes }) => (
          <li key={name} data-tone={tone}>
            <strong>{name}</strong>
            <Label isCompact color={COLORS[tone]}>
              {state}
            </Label>
            <p className="subtle">{notes?.filter(Boolean).join(" · ")}</p>
          </li>
        ))}
        {boxes.length === 0 && <li data-tone="idle">None</li>}
      </ul>
    </>
  );
}

/** `x` is the edge at which the boxes of `from` lie, in percent. */
function Links({ from, to, x }: { from: Box[]; to: Box[]; x: number }) {
  const y = (index: number, boxes: Box[]) => (100 * (index + 0.5)) / boxes.length;
  return (
    <>
      <span className="links" />
      <div className="links">
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          {from.flatMap((box, row) =>
            to.map(({ name }, other) => {
              const link = box.links?.find((link) => link.to === name);
              const [start, end] = [y(row, from), y(other, to)];
              const path = `M${x},${start} C50,${start} 50,${end} ${100 - x},${end}`;
              return link && <path key={`${box.name} ${name}`} data-tone={link.tone} d={path} />;
            }),
          )}
        </svg>
      </div>
    </>
  );
}
