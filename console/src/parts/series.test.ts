import { expect, test } from "vitest";
import type { Schemas } from "../api/client";
import { timesOf, valuesOf } from "./series";

test("a step without a measurement is a gap, and zero is not", () => {
  const points = [
    { time: 30, cpu: 5 },
    { time: 60, cpu: 0 },
  ] as Schemas["UsagePoint"][];
  const history = { start: 15, end: 75, step: 15, points };
  expect(timesOf(history)).toEqual([15, 30, 45, 60, 75]);
  expect(valuesOf(history, "cpu")).toEqual([null, 5, null, 0, null]);
});
