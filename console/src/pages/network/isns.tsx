/** The name server that initiators ask for targets. */

import { Button, Card, CardBody, CardTitle, Label } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { Details } from "../../parts/details";
import { FormDialog } from "../../parts/dialog";
import { Facts } from "../../parts/facts";
import { TextField } from "../../parts/fields";
import { useMay } from "../../parts/session";
import { Answered } from "../../parts/trouble";
import { portalOf } from "../../parts/words";

/** Where such servers listen. */
const PORT = 3205;

export function Isns() {
  const isns = api.useQuery("get", "/api/v1/isns", {}, { refetchInterval: 5000 });
  const operator = useMay("operator");
  const [open, setOpen] = useState(false);
  return (
    <Card>
      <CardTitle component="h2">iSNS</CardTitle>
      <CardBody>
        <Answered of={isns}>
          {({ isns }) => (isns ? <State isns={isns} /> : <p>No iSNS server is configured.</p>)}
        </Answered>
        {operator && (
          <Button variant="secondary" className="below" onClick={() => setOpen(true)}>
            Configure iSNS
          </Button>
        )}
      </CardBody>
      {open && <Change isns={isns.data?.isns} onClose={() => setOpen(false)} />}
    </Card>
  );
}

function State({ isns }: { isns: Schemas["IsnsInfo"] }) {
  const state = isns.registered ? "Registered" : isns.reason ? "Registration failed" : "Registering";
  return (
    <Facts
      facts={[
        ["Server", isns.server],
        ["Entity name", isns.entity],
        [
          "Status",
          <div key="state">
            <Label color={isns.registered ? "green" : isns.reason ? "red" : "grey"}>{state}</Label>
            <Details lines={[isns.reason]} />
          </div>,
        ],
      ]}
    />
  );
}

function Change({ isns, onClose }: { isns?: Schemas["IsnsInfo"] | null; onClose: () => void }) {
  const [address, setAddress] = useState(isns?.server ?? "");
  const [entity, setEntity] = useState(isns?.entity ?? "");
  const body = () => ({ server: portalOf(address, PORT), ...(entity.trim() && { entity: entity.trim() }) });
  const save = () =>
    address.trim() ? answerOf(client.PUT("/api/v1/isns", { body: body() })) : answerOf(client.DELETE("/api/v1/isns"));
  return (
    <FormDialog title="Configure iSNS" save="Save" onSave={save} onClose={onClose}>
      <TextField
        label="Server address"
        value={address}
        onChange={setAddress}
        placeholder="10.0.0.9"
        help="All portals and targets are registered with this server. Leave empty to disable iSNS."
      />
      <TextField
        label="Entity name"
        value={entity}
        onChange={setEntity}
        help="Must be unique on the iSNS server. The default is the host name."
      />
    </FormDialog>
  );
}
