/** Adds, changes and removes one resource of a role. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { versioned } from "../../parts/edit";
import { CheckField, LinesField, SelectField, TextField } from "../../parts/fields";
import { optionsOf } from "../../parts/form";
import { labelOf } from "../../parts/labels";

type Resource = Schemas["RoleText"]["resources"][string];
type Value = string | number | boolean | string[] | Record<string, string>;
type Values = Record<string, Value>;

/** The keys of each type, as in a role file. Further keys of an existing resource are shown too. */
const TYPES: Record<string, Values> = {
  address: { address: "", prefix: 24 },
  name: { name: "", server: "", on: "" },
  disk: { disk: "" },
  "file-system": { on: "", mount: "" },
  unit: { unit: "" },
  agent: { provider: "heartbeat", agent: "", parameters: {} },
  program: { program: "", arguments: [] },
  share: { name: "", path: "", users: [] },
};

const linesOf = (text: string) => text.split(/\r?\n/).filter(Boolean);

function show(value: Value): string {
  if (typeof value !== "object") return String(value);
  return (Array.isArray(value) ? value : Object.entries(value).map((pair) => pair.join("="))).join("\n");
}

/** Reads the text of a field as the type of `like`. */
function read(text: string, like: Value): Value {
  if (typeof like === "number") return Number(text);
  if (typeof like === "boolean") return text === "true";
  if (typeof like === "string") return text.trim();
  if (Array.isArray(like)) return linesOf(text);
  return Object.fromEntries(
    linesOf(text)
      .map((line) => line.split(/=(.*)/))
      .map(([key = "", value = ""]) => [key.trim(), value]),
  );
}

/** Replaces or removes a resource, unless another user has changed it since `was` was read. */
export async function saveResource(role: string, name: string, was?: Resource, resource?: object) {
  const { data: now, headers } = await versioned(client.GET("/api/v1/cluster"));
  const text = now.roles.find((one) => one.name === role)?.role;
  const { [name]: present, ...others } = text?.resources ?? {};
  if (!text || JSON.stringify(present) !== JSON.stringify(was))
    throw { code: "refused", what: was ? `Resource ${name} was changed meanwhile` : `Resource ${name} already exists` };
  const body = { ...text, resources: { ...others, ...(resource && { [name]: resource }) } } as Schemas["RoleTextSent"];
  await answerOf(client.PUT("/api/v1/cluster/roles/{role}", { params: { path: { role } }, body, headers }));
}

interface Props {
  role: string;
  name?: string;
  resource?: Resource;
  onClose: () => void;
}

export function ResourceForm({ role, name: given, resource, onClose }: Props) {
  const [name, setName] = useState(given ?? "");
  const [type, setType] = useState<string>(resource?.kind.type ?? "address");
  const [typed, setTyped] = useState<Record<string, string>>({});
  const [needs, setNeeds] = useState((resource?.needs ?? []).map((any) => any.join(" or ")).join("\n"));
  const known = Object.entries({ ...TYPES[type], ...resource?.kind } as Values).filter(
    ([key, value]) => key !== "type" && value !== null,
  );
  const submit = () => {
    const values = known.map(([key, value]) => [key, typed[key] === undefined ? value : read(typed[key], value)]);
    const kind = { ...Object.fromEntries(values), type };
    return saveResource(role, name.trim(), resource, {
      ...resource,
      kind,
      needs: linesOf(needs).map((line) => line.trim().split(/\s+or\s+/)),
    });
  };
  const field = ([key, like]: [string, Value]) => {
    const label = key === "on" ? "On resource" : labelOf(key);
    const props = {
      label,
      value: typed[key] ?? show(like),
      onChange: (text: string) => setTyped({ ...typed, [key]: text }),
    };
    if (typeof like === "boolean")
      return (
        <CheckField
          key={key}
          label={label}
          value={props.value === "true"}
          onChange={(is) => props.onChange(String(is))}
        />
      );
    if (typeof like !== "object")
      return <TextField key={key} {...props} type={typeof like === "number" ? "number" : "text"} />;
    return (
      <LinesField
        key={key}
        {...props}
        help={Array.isArray(like) ? "One on each line." : "One NAME=VALUE on each line."}
      />
    );
  };
  return (
    <FormDialog
      title={given ? `Edit resource ${given}` : "Add resource"}
      about="A changed resource restarts."
      save="Save"
      wrong={!name.trim()}
      onSave={submit}
      onClose={onClose}
    >
      {!given && <TextField label="Resource name" value={name} onChange={setName} required />}
      {!given && <SelectField label="Type" value={type} onChange={setType} options={optionsOf(Object.keys(TYPES))} />}
      {known.map(field)}
      <LinesField
        label="Depends on"
        value={needs}
        onChange={setNeeds}
        help="One resource on each line, or alternatives as `a or b`."
      />
    </FormDialog>
  );
}
