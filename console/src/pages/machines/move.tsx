/** Has a virtual machine move to another node while it runs. */

import { Alert } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, SelectField } from "../../parts/fields";
import { Answered } from "../../parts/trouble";

interface Props {
  role: Schemas["RoleView"];
  onClose: () => void;
}

export function Move({ role, onClose }: Props) {
  const [to, setTo] = useState("");
  const [postCopy, setPostCopy] = useState(false);
  const [saved, setSaved] = useState(false);
  const at = { params: { path: { role: role.name } } };
  const machine = api.useQuery("get", "/api/v1/cluster/machines/{role}", at);
  const move = () =>
    saved
      ? answerOf(
          client.POST("/api/v1/cluster/machines/{role}/end", {
            ...at,
            body: { ending: "save", next: "elsewhere", ...(to && { to }) },
          }),
        )
      : answerOf(
          client.POST("/api/v1/cluster/roles/{role}/move", {
            ...at,
            body: { post_copy: postCopy, ...(to && { to }) },
          }),
        );
  /** Other nodes can have it then. */
  const save = (is: boolean) => {
    setSaved(is);
    setTo("");
  };
  return (
    <FormDialog title={`Migrate ${role.name}`} save="Migrate" onSave={move} onClose={onClose}>
      <Answered of={machine}>
        {({ places }) => <Where places={places ?? []} all={saved} to={to} onChange={setTo} />}
      </Answered>
      <CheckField
        label="Allow post-copy"
        help="Switch to the destination before all memory is copied. For guests that change memory faster than it can be copied."
        value={postCopy}
        onChange={(is) => {
          setPostCopy(is);
          if (is && saved) save(false);
        }}
      />
      {machine.data?.machine["memory-on"] && (
        <CheckField
          label="Save and restore instead of live migration"
          help="The VM is paused while its memory is transferred through its state disk. Use this if live migration is not possible."
          value={saved}
          onChange={(is) => {
            save(is);
            if (is) setPostCopy(false);
          }}
        />
      )}
      {postCopy && (
        <Alert isInline variant="warning" title="A failure during post-copy crashes the guest">
          If the network or the source node fails before all memory is copied, the VM restarts from its disks and
          unsaved data is lost.
        </Alert>
      )}
    </FormDialog>
  );
}

interface WhereProps {
  places: Schemas["MachinePlace"][];
  /** Also those that cannot have it while it runs. */
  all: boolean;
  to: string;
  onChange: (to: string) => void;
}

/** Nodes that can have it, and why the others cannot. */
function Where({ places, all, to, onChange }: WhereProps) {
  const open = places.filter(({ why }) => all || !why);
  const closed = places.filter(({ why }) => !all && why);
  return (
    <>
      <SelectField
        label="Destination node"
        value={to}
        onChange={onChange}
        options={[["", "Best available node"], ...open.map(({ node }) => [node, node] as const)]}
        wrong={open.length === 0 && "No other node can run this VM now."}
      />
      {closed.length > 0 && (
        <Alert isInline isPlain variant="info" title="Unavailable nodes">
          <ul>
            {closed.map(({ node, why }) => (
              <li key={node}>
                {node}: {why}
              </li>
            ))}
          </ul>
        </Alert>
      )}
    </>
  );
}
