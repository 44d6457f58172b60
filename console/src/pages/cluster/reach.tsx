/** Before a cluster: where do other machines reach this host? */

import { Alert, Button, Form } from "@patternfly/react-core";
import { useState } from "react";
import { api, client } from "../../api/client";
import { answerOf, useAct } from "../../parts/act";
import { CheckField } from "../../parts/fields";
import { Answered } from "../../parts/trouble";

/** Where machines of a cluster talk to each other. */
const PORT = 7260;

export function Reach() {
  const interfaces = api.useQuery("get", "/api/v1/host/interfaces");
  const act = useAct();
  const [chosen, setChosen] = useState<string[]>([]);
  const listen = () =>
    act("Cluster listen addresses saved", () => {
      const addresses = chosen.map((address) => `${address.includes(":") ? `[${address}]` : address}:${PORT}`);
      return answerOf(client.PUT("/api/v1/host/listen", { body: { addresses } }));
    });
  return (
    <Alert isInline variant="info" title="This host is not listening for cluster traffic">
      Select an address on each network that the cluster will use. Two networks are recommended for redundancy.
      <Answered of={interfaces}>
        {(interfaces) => (
          <Form
            className="below"
            onSubmit={(event) => {
              event.preventDefault();
              void listen();
            }}
          >
            {interfaces
              .filter((each) => !each.loopback && each.up)
              .flatMap((each) =>
                each.addresses.map((address) => ({ name: each.name, address: address.split("/")[0] ?? "" })),
              )
              .filter(({ address }) => !address.startsWith("fe80"))
              .map(({ name, address }) => (
                <CheckField
                  key={address}
                  label={`${address} (${name})`}
                  value={chosen.includes(address)}
                  onChange={(is) => setChosen(is ? [...chosen, address] : chosen.filter((each) => each !== address))}
                />
              ))}
            <div>
              <Button type="submit" isDisabled={!chosen.length}>
                Listen on these addresses
              </Button>
            </div>
          </Form>
        )}
      </Answered>
    </Alert>
  );
}
