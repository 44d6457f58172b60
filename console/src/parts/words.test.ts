import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { bytes, duration, hitsOf, isListen, isNetwork, listensOf, portalOf, sizeOf, some } from "./words";

test("sizes", () => {
  expect([0, 512, 1536, 1610612736, 109951162777600].map(bytes)).toEqual([
    "0 B",
    "512 B",
    "1.50 KiB",
    "1.50 GiB",
    "100 TiB",
  ]);
  expect(["20G", "1.5 GiB", "512", " 64 mb "].map(sizeOf)).toEqual([21474836480, 1610612736, 512, 67108864]);
  expect(sizeOf("1.3 GiB")).toBe(1395867648);
  expect(["", "0", "-1", "1.5", "ten", "1G2", "9e9", "99999999P"].map(sizeOf)).toEqual(Array(8).fill(undefined));
});

test("sizes are read as the service reads them", () => {
  const file = new URL("../../../crates/platform/user-text/src/sizes.json", import.meta.url);
  const cases: [string, number | null][] = JSON.parse(readFileSync(file, "utf8"));
  expect(cases.map(([text]) => [text, sizeOf(text) ?? null])).toEqual(cases);
});

test("times and counts", () => {
  expect([5, 65, 3661, 90000].map(duration)).toEqual(["5 s", "1 min", "1 h 1 min", "1 d 1 h"]);
  expect([some(1, "LUN"), some(0, "LUN"), some(2, "entry", "entries")]).toEqual(["1 LUN", "0 LUNs", "2 entries"]);
  expect([hitsOf(1999, 1), hitsOf(0, 3), hitsOf(0, 0)]).toEqual(["99%", "0%", ""]);
});

test("addresses", () => {
  expect(["10.0.0.1", "10.0.0.1:860", "fd00::1", "[fd00::1]", " [fd00::1]:860 "].map((text) => portalOf(text))).toEqual(
    ["10.0.0.1:3260", "10.0.0.1:860", "[fd00::1]:3260", "[fd00::1]:3260", "[fd00::1]:860"],
  );
  expect(["10.0.0.0/24", "fd00::/64", "10.0.0.1"].map(isNetwork)).toEqual([true, true, false]);
  expect([" 10.0.0.0/255.255.255.0", "10.0.0.0 255.0.0.0", "[fd77::]/64"].every(isNetwork)).toBe(true);
});

test("addresses to listen at", () => {
  const many = "80, 10.0.0.1 [::]:81";
  expect(listensOf(many, 443)).toEqual(["0.0.0.0:80", "10.0.0.1:443", "[::]:81"]);
  expect(listensOf(many, 443).every(isListen)).toBe(true);
  expect(listensOf("0 99999 10.0.0.256 10.0.0 files.example", 80).filter(isListen)).toEqual([]);
});
