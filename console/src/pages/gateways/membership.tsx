/** Creating, joining, changing and leaving a gateway group. */

import { Button } from "@patternfly/react-core";
import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { CheckField, LinesField, TextField } from "../../parts/fields";
import { useForm } from "../../parts/form";
import { useDialog } from "../../parts/job";
import { Menu } from "../../parts/menu";
import { ShownOnce } from "../../parts/secret";
import { listensOf } from "../../parts/words";
import type { Closable } from "../../parts/workflow";

const PEER_PORT = 3262;
const TITLES = { create: "Create group", join: "Join group", change: "Edit gateway" };

/** The buttons of the page. `group` is null on a host without Ceph. */
export function Membership({ group }: { group: Schemas["GroupInfo"] | null }) {
  const act = useAct();
  const { dialog, open, onClose } = useDialog();
  const own = group?.gateways.find(({ name }) => name === group.name)?.addresses ?? [];
  const show = (action: keyof typeof TITLES) => () =>
    open(<Access action={action} addresses={own} onClose={onClose} />);
  const token = () =>
    act("Join token created", async () => {
      const { token } = await answerOf(client.POST("/api/v1/gateway-group/token"));
      open(
        <FormDialog
          title="Add a gateway"
          about="On the new gateway, choose Join group."
          save="Done"
          done
          onSave={async () => {}}
          onClose={onClose}
        >
          <ShownOnce title="Join token" secret={token} />
        </FormDialog>,
      );
    });
  const items = [
    { title: "Create join token", onClick: () => void token() },
    { title: TITLES.change, onClick: show("change") },
    { title: "Leave group", isDanger: true, onClick: () => open(<Leave onClose={onClose} />) },
  ];
  return (
    <>
      {own.length ? (
        <Menu title="Group" items={items} />
      ) : (
        <>
          <Button onClick={show("create")}>{TITLES.create}</Button>
          <Button variant="secondary" onClick={show("join")}>
            {TITLES.join}
          </Button>
        </>
      )}
      {dialog}
    </>
  );
}

function Access({ action, addresses: own, onClose }: Closable & { action: keyof typeof TITLES; addresses: string[] }) {
  const { values, bind } = useForm({ addresses: own.join(" "), pool: "", token: "", user: "", keyring: "", conf: "" });
  const given = (text: string) => text.trim() || undefined;
  const ceph = { user: given(values.user), keyring: given(values.keyring), conf: given(values.conf) };
  const body = { addresses: listensOf(values.addresses, PEER_PORT), ceph };
  const send = {
    create: () => client.POST("/api/v1/gateway-group", { body: { ...body, pool: given(values.pool) } }),
    join: () => client.POST("/api/v1/gateway-group/join", { body: { ...body, token: values.token.trim() } }),
    change: () => client.PATCH("/api/v1/gateway-group", { body }),
  };
  return (
    <FormDialog
      title={TITLES[action]}
      save={action === "change" ? "Save" : TITLES[action]}
      wrong={!body.addresses.length || (action === "join" && !values.token.trim())}
      onSave={() => answerOf(send[action]())}
      onClose={onClose}
    >
      {action === "join" && (
        <TextField
          label="Join token"
          {...bind("token")}
          help="Or the group's recovery key."
          autoComplete="off"
          required
        />
      )}
      <TextField
        label="Peer link addresses"
        {...bind("addresses")}
        help="This host's addresses for the other gateways, separated by spaces."
        required
      />
      {action === "create" && (
        <TextField label="Ceph pool" {...bind("pool")} help="The pool that stores the group's state." />
      )}
      <TextField
        label="Ceph user"
        {...bind("user")}
        help="Empty fields keep the present or default value."
        autoComplete="off"
      />
      <LinesField label="Keyring" {...bind("keyring")} help="The output of `ceph auth get`." />
      <TextField label="Ceph configuration file" {...bind("conf")} placeholder="/etc/ceph/ceph.conf" />
    </FormDialog>
  );
}

function Leave({ onClose }: Closable) {
  const [force, setForce] = useState(false);
  return (
    <FormDialog
      title="Leave the gateway group"
      about="This host stops serving the group's LUNs. The RBD images are kept."
      save="Leave group"
      onSave={() => answerOf(client.POST("/api/v1/gateway-group/leave", { body: { force } }))}
      onClose={onClose}
    >
      <CheckField
        label="Leave even if Ceph is unreachable or initiators lose their last path"
        value={force}
        onChange={setForce}
      />
    </FormDialog>
  );
}
