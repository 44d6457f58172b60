/** How virtual machines move: rules for the whole cluster. */

import { Alert, Button } from "@patternfly/react-core";
import { useState } from "react";
import { client } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { Facts } from "../../parts/facts";
import { CheckField, TextField } from "../../parts/fields";
import { yesNo } from "../../parts/labels";
import { Theirs } from "../../parts/theirs";
import { bytes, sizeOf } from "../../parts/words";
import { type Cluster, useMayAct } from "./acts";

export function MoveRules({ cluster }: { cluster: Cluster }) {
  const administrator = useMayAct("administrator");
  const [changing, setChanging] = useState(false);
  const { way } = cluster.moves;
  return (
    <>
      <Facts
        facts={[
          ["Simultaneous migrations", `${cluster.moves["at-once"]} per node, ${cluster.moves["in-all"]} per cluster`],
          ["Bandwidth limit", way.rate ? `${bytes(way.rate)}/s` : "Unlimited"],
          ["Connections per migration", way.connections],
          ["Encrypted", way.encrypted ? "Yes" : "No: guest memory is sent in clear text"],
          ["XBZRLE", yesNo(way.differences)],
          ["Auto-converge", yesNo(way["slows-down"])],
        ]}
      />
      {administrator && (
        <Button variant="secondary" className="below" onClick={() => setChanging(true)}>
          Edit migration settings
        </Button>
      )}
      {changing && <Change cluster={cluster} onClose={() => setChanging(false)} />}
    </>
  );
}

/** How many there may be is for the API to say. */
const wrongCount = (text: string) => !/^[1-9]\d{0,2}$/.test(text) && "Enter a whole number, 1 or more.";

function Change({ cluster, onClose }: { cluster: Cluster; onClose: () => void }) {
  const { way } = cluster.moves;
  const before = {
    node: String(cluster.moves["at-once"]),
    all: String(cluster.moves["in-all"]),
    connections: String(way.connections),
    rate: way.rate ? bytes(way.rate) : "",
  };
  const [texts, setTexts] = useState(before);
  const [switches, setSwitches] = useState({
    encrypted: way.encrypted,
    differences: way.differences,
    "slows-down": way["slows-down"],
  });
  const text = (name: keyof typeof texts) => ({
    value: texts[name],
    onChange: (value: string) => setTexts({ ...texts, [name]: value }),
  });
  const toggle = (name: keyof typeof switches) => ({
    value: switches[name],
    onChange: (value: boolean) => setSwitches({ ...switches, [name]: value }),
  });
  // What is shown is rounded.
  const rate = texts.rate === before.rate ? way.rate : texts.rate.trim() ? (sizeOf(texts.rate) ?? -1) : 0;
  const wrong = {
    node: wrongCount(texts.node),
    all: wrongCount(texts.all),
    connections:
      wrongCount(texts.connections) ||
      (switches.differences && texts.connections !== "1" && "XBZRLE requires exactly 1 connection."),
    rate: rate < 0 && "Enter a size, such as 100 MiB, or leave empty.",
  };
  const edit = useEdit({
    was: cluster,
    of: ({ moves }) => moves,
    read: () => client.GET("/api/v1/cluster"),
    save: (headers) =>
      answerOf(
        client.PUT("/api/v1/cluster/moves", {
          body: {
            "at-once": Number(texts.node),
            "in-all": Number(texts.all),
            way: { ...switches, rate, connections: Number(texts.connections) },
          },
          headers,
        }),
      ),
  });
  return (
    <FormDialog
      title="Edit live migration settings"
      about="Migrations that are in progress keep their current settings."
      save="Save"
      wrong={Object.values(wrong).some(Boolean)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <TextField
        label="Simultaneous migrations per node"
        type="number"
        {...text("node")}
        wrong={wrong.node}
        help="Counts incoming and outgoing migrations."
        required
      />
      <TextField
        label="Simultaneous migrations per cluster"
        type="number"
        {...text("all")}
        wrong={wrong.all}
        required
      />
      <TextField
        label="Bandwidth limit per migration (per second)"
        {...text("rate")}
        wrong={wrong.rate}
        placeholder="Unlimited"
      />
      <TextField
        label="Connections per migration"
        type="number"
        {...text("connections")}
        wrong={wrong.connections}
        help="Use several connections to saturate a fast network."
        required
      />
      <CheckField
        label="XBZRLE compression"
        help="Send only the differences of changed memory pages. Helps on slow networks, but uses more CPU."
        {...toggle("differences")}
      />
      <CheckField
        label="Auto-converge"
        help="Throttle a guest that changes its memory faster than it can be copied."
        {...toggle("slows-down")}
      />
      <CheckField label="Encrypt migration traffic" {...toggle("encrypted")} />
      {!switches.encrypted && (
        <Alert isInline variant="warning" title="Guest memory is sent in clear text">
          Anyone who can capture migration traffic can read guest memory, including passwords and keys. Use an isolated
          network.
        </Alert>
      )}
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}
