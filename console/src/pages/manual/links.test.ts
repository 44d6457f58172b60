import { expect, test } from "vitest";
import { resolve } from "./links";

test("links are resolved relative to their page", () => {
  expect(resolve("san", "reference/cli.md#lun")).toEqual({ file: "reference/cli.md", anchor: "#lun" });
  expect(resolve("reference/cli", "../screenshots/vm.png")).toEqual({ file: "screenshots/vm.png", anchor: "" });
  expect(resolve("reference/cli", "#lun")).toEqual({ file: "reference/cli.md", anchor: "#lun" });
});

test("links that leave the manual name no file", () => {
  for (const link of ["../README.md", "https://example.com/docs/san.md", "mailto:a@example.com", "http://"])
    expect(resolve("san", link)).toBeUndefined();
});
