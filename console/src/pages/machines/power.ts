/** The power controls of a VM. */

import type { IAction } from "@patternfly/react-table";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { completed } from "../../parts/job";
import { type Asked, useMayAct } from "../cluster/acts";

type Machine = Schemas["MachineView"];
/** The requests that name no drive. */
type Wish = Exclude<Schemas["GuestAsk"]["ask"], "eject" | "insert">;

export const at = (role: string) => ({ params: { path: { role } } });
export const start = (vm: string) => answerOf(client.POST("/api/v1/cluster/roles/{role}/start", at(vm)));
export const save = (vm: string) => completed(client.POST("/api/v1/cluster/machines/{role}/save", at(vm)));
export const end = (vm: string, ending: Schemas["GuestEnding"], next: Schemas["GuestThen"]) =>
  answerOf(client.POST("/api/v1/cluster/machines/{role}/end", { ...at(vm), body: { ending, next } }));

/** The menu entries for a running or saved VM. */
export function usePower(name: string, ask: Asked) {
  const operator = useMayAct("operator");
  const act = useAct();
  const wish = (ask: Wish) => () =>
    answerOf(client.POST("/api/v1/cluster/machines/{role}/ask", { params: { path: { role: name } }, body: { ask } }));
  const shutdown = {
    title: `Shut down ${name}?`,
    lost: "The VM is powered off if the guest does not shut down in time.",
    act: "Shut down",
    done: `Shutting down ${name}`,
    work: () => end(name, "shut-down", "off"),
  };
  const saving = {
    title: `Save ${name}?`,
    lost: "The VM stops, and continues where it was when you resume it. A VM without a state disk gets one from its pool; from then on, Stop saves it too.",
    act: "Save",
    done: `${name} saved`,
    work: () => save(name),
  };
  const restart = {
    title: `Restart ${name}?`,
    lost: "The guest shuts down and starts again. Pending hardware changes take effect.",
    act: "Restart",
    done: `Restarting ${name}`,
    work: () => end(name, "shut-down", "again"),
  };
  const off = {
    title: `Power off ${name}?`,
    lost: "The VM stops immediately, without a guest shutdown. Unsaved data in the guest is lost.",
    act: "Power off",
    done: `Powering off ${name}`,
    work: () => end(name, "switch-off", "off"),
  };
  const reset = {
    title: `Reset ${name}?`,
    lost: "The VM reboots immediately, without a guest shutdown. Unsaved data in the guest is lost.",
    act: "Reset",
    done: `${name} reset`,
    work: wish("reset"),
  };
  const tray = (ask: "eject" | "insert", number: number) => () =>
    answerOf(
      client.POST("/api/v1/cluster/machines/{role}/ask", {
        params: { path: { role: name } },
        body: { ask, number },
      }),
    );
  return (machine?: Machine): IAction[] => {
    if (operator && machine?.saved && !machine.node)
      return [{ title: "Resume", onClick: () => void act(`Resuming ${name}`, () => start(name)) }];
    if (!operator || !machine?.node) return [];
    // One that does not answer can be ended all the same.
    const ends = [
      { title: "Shut down", onClick: () => ask(shutdown) },
      { title: "Restart", onClick: () => ask(restart) },
      { title: "Power off", onClick: () => ask(off) },
    ];
    if (!machine.guest) return ends;
    const drives = machine.machine.drives.map((drive, place) => ({ ...drive, disk: machine.disks[place] ?? drive.on }));
    const optical = drives.filter(({ bus }) => bus === "optical");
    const paused = machine.guest.state === "paused";
    return [
      paused
        ? { title: "Resume", onClick: () => void act(`${name} resumed`, wish("resume")) }
        : { title: "Pause", onClick: () => void act(`${name} paused`, wish("pause")) },
      { title: "Save", onClick: () => ask(saving) },
      {
        title: "Press power button",
        onClick: () => void act(`ACPI power button event sent to ${name}`, wish("power-button")),
      },
      { title: "Reset", onClick: () => ask(reset) },
      ...optical.flatMap(({ number, disk }) => {
        return [
          {
            title: `Eject ${disk}`,
            onClick: () => void act(`${disk} ejected`, tray("eject", number)),
          },
          { title: `Insert ${disk}`, onClick: () => void act(`${disk} inserted`, tray("insert", number)) },
        ];
      }),
      ...ends,
    ];
  };
}
