/** The actions that the list of devices and the page of one device offer. */

import type { IAction } from "@patternfly/react-table";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import type { Question } from "../../parts/dialog";

type Device = Schemas["DeviceView"];

export function useActions(
  change: (device: Device) => void,
  ask: (question: Question) => void,
  onDeleted?: () => void,
) {
  const act = useAct();
  return (device: Device): IAction[] => {
    const path = { device: device.name };
    const actions: IAction[] = [{ title: "Edit", onClick: () => change(device) }];
    if (device.live?.state !== "ready") {
      const load = () => answerOf(client.POST("/api/v1/devices/{device}/load", { params: { path } }));
      actions.push({ title: "Load", onClick: () => void act(`Device ${device.name} loaded`, load) });
    } else if (device.removable || device.kind === "iso") {
      const eject = () => answerOf(client.POST("/api/v1/devices/{device}/eject", { params: { path } }));
      actions.push({ title: "Eject", onClick: () => void act(`Device ${device.name} ejected`, eject) });
    }
    if (device.live?.reservations.registrations.length) {
      const clear = () => answerOf(client.DELETE("/api/v1/devices/{device}/reservations", { params: { path } }));
      const question = {
        title: `Clear the reservations of ${device.name}?`,
        lost: "A cluster that relies on these reservations could then write from two nodes at once and corrupt its data. Continue only if every registered initiator is shut down.",
        act: "Clear",
        done: `Reservations of ${device.name} cleared`,
        type: device.name,
        work: clear,
      };
      actions.push({ title: "Clear reservations", isDanger: true, onClick: () => ask(question) });
    }
    if (device.live?.cluster) {
      const question = {
        title: `Release ${device.name} from its cluster?`,
        lost: "The SAN no longer fences the cluster's nodes from this device. Continue only if the cluster is destroyed or has removed the disk: otherwise two nodes could write at once.",
        act: "Release",
        done: `Device ${device.name} released`,
        type: device.name,
        work: () => answerOf(client.DELETE("/api/v1/devices/{device}/cluster", { params: { path } })),
      };
      actions.push({ title: "Release from cluster", isDanger: true, onClick: () => ask(question) });
    }
    if (device.kind === "image" || device.kind === "block") {
      const question = {
        title: `Reset the changed-block tracking of ${device.name}?`,
        lost: "The next backup reads the whole device. Do this after another program or host has written to it.",
        act: "Reset tracking",
        done: `Tracking of ${device.name} reset`,
        work: () => answerOf(client.DELETE("/api/v1/devices/{device}/tracking", { params: { path } })),
      };
      actions.push({ title: question.act, onClick: () => ask(question) });
    }
    const remove = (delete_file: boolean) => () =>
      answerOf(client.DELETE("/api/v1/devices/{device}", { params: { path, query: { delete_file } } })).then(onDeleted);
    const rbd = device.kind === "rbd";
    const question = (file: boolean): Question => ({
      title: file
        ? `Delete device ${device.name} and its ${rbd ? "RBD image" : "file"}?`
        : `Delete device ${device.name}?`,
      lost: file
        ? "All data on the device is permanently lost."
        : device.kind === "ram"
          ? "All data on the RAM disk is lost."
          : `The ${rbd ? "RBD image" : "file or disk"} keeps its data and can be used for a new device.`,
      act: file ? "Delete device and data" : "Delete",
      done: `Device ${device.name} deleted`,
      type: file ? device.name : undefined,
      work: remove(file),
    });
    actions.push({ title: "Delete", isDanger: true, onClick: () => ask(question(false)) });
    if (device.kind === "image" || rbd) {
      actions.push({
        title: rbd ? "Delete with RBD image" : "Delete with image file",
        isDanger: true,
        onClick: () => ask(question(true)),
      });
    }
    return actions;
  };
}
