import { expect, test } from "vitest";
import { fieldsOf, labelOf } from "./labels";

test("enum values get standard labels", () => {
  const values = ["preallocated", "wide", "waiting-for-paths", "online"];
  expect(values.map(labelOf)).toEqual(["Thick", "Relaxed", "Waiting for paths", "Online"]);
});

test("fields get the labels of their forms, and names stay unchanged", () => {
  expect(fieldsOf({ name: "wide", sensitivity: "wide", possible: [], way: { "slows-down": true } })).toEqual([
    ["Name", "wide"],
    ["Heartbeat timeout", "Relaxed"],
    ["Possible owners", "None"],
    ["Auto-converge", "Yes"],
  ]);
});
