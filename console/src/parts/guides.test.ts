import { expect, test } from "vitest";
import { guides } from "./guides";

const commands = (title: string, user: string) =>
  guides.find((guide) => guide.title === title)?.text({ target: "iqn.2026-01.a:b", portal: "[fd77::1]:3260", user });

test("a CHAP user name stays one word in PowerShell", () => {
  expect(commands("Windows", "o’neil'; calc; ‘")).toContain("-ChapUsername 'o’’neil''; calc; ‘‘' ");
});

test("a CHAP user name and an IPv6 portal stay one word in a shell", () => {
  expect(commands("Linux", "a'; id")).toContain(
    "-p '[fd77::1]:3260' -o update -n node.session.auth.username -v 'a'\\''; id'",
  );
});
