/** Turns a usage history into the columns of a chart. */

import type { Schemas } from "../api/client";

type History = Schemas["UsageHistory"];
export type Metric = keyof Schemas["UsagePoint"];

/** The start of every step, with or without a measurement. */
export const timesOf = ({ start, end, step }: History) =>
  Array.from({ length: (end - start) / step + 1 }, (_, index) => start + index * step);

/** One value for each step. A step without a measurement is null, which the chart leaves empty. */
export function valuesOf(history: History, metric: Metric): (number | null)[] {
  const values = new Map(history.points.map((point) => [point.time, point[metric]]));
  return timesOf(history).map((time) => values.get(time) ?? null);
}
