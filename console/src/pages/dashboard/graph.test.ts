import { expect, test } from "vitest";
import { type Box, inSubnet, shortened } from "./graph";

test.each([
  ["10.0.0.127:3260", "10.0.0.0/25", true],
  ["10.0.0.128:3260", "10.0.0.0/25", false],
  ["[fd00:0:0:1::5]:3260", "fd00:0:0:1::/64", true],
  ["[fd00::1:5]:3260", "fd00:0:0:1::/64", false],
  ["[a00::]:3260", "10.0.0.0/8", false],
])("%s in %s: %s", (socket, subnet, expected) => {
  expect(inSubnet(socket, subnet)).toBe(expected);
});

test("a long column keeps the boxes with problems", () => {
  const boxes = Array.from({ length: 20 }, (_, index): Box => ({ name: `node${index}`, state: "Up", tone: "ok" }));
  const shown = shortened([...boxes, { name: "last", state: "Down", tone: "critical" }]);
  expect([shown.length, shown[0]?.name]).toEqual([8, "last"]);
  expect(shown.at(-1)).toEqual({ name: "14 more", state: "Up", tone: "ok" });
});
