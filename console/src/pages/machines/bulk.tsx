/** One action on several VMs. */

import { useState } from "react";
import { client, problemOf, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { ChecksField, SelectField, TextField } from "../../parts/fields";
import { optionsOf, useForm } from "../../parts/form";
import { completed } from "../../parts/job";
import { listOf, some } from "../../parts/words";
import { useMayAct } from "../cluster/acts";
import { label, tagWords } from "./inventory";
import { at, end, save, start } from "./power";

interface Action {
  run: (vm: string, text: string) => Promise<unknown>;
  /** The label of the text that it needs. */
  field?: string;
  /** `run` returns before the cluster has acted. */
  isRequest?: boolean;
}

const ACTIONS: Record<string, Action> = {
  Start: { run: start, isRequest: true },
  "Shut down": { run: (vm) => end(vm, "shut-down", "off"), isRequest: true },
  Restart: { run: (vm) => end(vm, "shut-down", "again"), isRequest: true },
  Save: { run: save },
  Migrate: {
    run: (vm) => answerOf(client.POST("/api/v1/cluster/roles/{role}/move", { ...at(vm), body: {} })),
    isRequest: true,
  },
  "Take snapshot": {
    field: "Snapshot name",
    run: (vm, name) =>
      completed(client.POST("/api/v1/cluster/machines/{role}/snapshots", { ...at(vm), body: { name } })),
  },
  "Back up": {
    run: (vm) => completed(client.POST("/api/v1/cluster/machines/{role}/backups", { ...at(vm), body: {} })),
  },
  "Add tags": { field: "Tags", run: (vm, tags) => completed(label(vm, { add_tags: listOf(tags) })) },
  "Remove tags": { field: "Tags", run: (vm, tags) => completed(label(vm, { remove_tags: listOf(tags) })) },
};

export function Bulk({ vms, onClose }: { vms: Schemas["MachineView"][]; onClose: () => void }) {
  const administrator = useMayAct("administrator");
  const act = useAct();
  const { values, bind } = useForm({ action: "Start", text: "", words: [] as string[] });
  const [current, setCurrent] = useState("");
  const action = ACTIONS[values.action];
  const needsPower = action?.isRequest || values.action === "Save";
  const names = vms
    .filter(({ role, tags }) => values.words.includes(role) || tags?.some((tag) => values.words.includes(`tag:${tag}`)))
    .filter(({ role, machine }) => !(machine.template && needsPower) || values.words.includes(role))
    .map(({ role }) => role);
  const run = async () => {
    const failures = new Map<string, string>();
    for (const vm of names) {
      setCurrent(vm);
      await action?.run(vm, values.text.trim()).catch((error) => failures.set(vm, `${vm}: ${problemOf(error).what}`));
    }
    setCurrent("");
    // The dialog may have been closed, so the page shows the result.
    await act(
      `${values.action}: ${action?.isRequest ? "requested" : "completed"} for ${some(names.length, "VM")}`,
      async () => {
        if (failures.size)
          throw {
            code: "refused",
            what: `${values.action} failed for ${failures.size} of ${some(names.length, "VM")}`,
            details: [...failures.values()],
          };
      },
    );
  };
  return (
    <FormDialog
      title="Bulk action"
      about={
        current ? `Working on ${current}. Keep this browser tab open.` : "A VM that fails does not stop the others."
      }
      save={`Apply to ${some(names.length, "VM")}`}
      cancel={current ? "Run in background" : undefined}
      wrong={!names.length || Boolean(action?.field && !values.text.trim())}
      onSave={run}
      onClose={onClose}
    >
      <SelectField
        label="Action"
        {...bind("action")}
        options={optionsOf(Object.keys(ACTIONS).filter((name) => administrator || !name.endsWith("tags")))}
      />
      {action?.field && <TextField label={action.field} {...bind("text")} required />}
      <ChecksField label="Tags and VMs" {...bind("words")} names={[...tagWords(vms), ...vms.map(({ role }) => role)]} />
    </FormDialog>
  );
}
