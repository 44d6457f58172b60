/** This host as the hosted cache of a branch: it keeps for all what any of its clients has fetched. */

import { Button, Card, CardBody, CardTitle, Grid, GridItem } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { Ask, FormDialog, type Question } from "../../parts/dialog";
import { Facts } from "../../parts/facts";
import { CheckField, TextField } from "../../parts/fields";
import { Listing } from "../../parts/listing";
import { useMay } from "../../parts/session";
import { Theirs } from "../../parts/theirs";
import { Answered, Nothing } from "../../parts/trouble";
import { View } from "../../parts/view";
import { bytes, isListen, isNetwork, listensOf, listOf } from "../../parts/words";
import { Full } from "./full";
import { useBranchEdit } from "./settings";

const isOn = ({ listen, listen_tls }: Schemas["HostedCache"]) => Boolean(listen?.length || listen_tls?.length);

/** Its addresses go; what else was set stays for the next time. */
const ending = ({ generation, settings }: Schemas["BranchSettings"]): Question => ({
  title: "Disable the hosted cache?",
  lost: "Clients download from the content servers instead. Cached data remains on this host.",
  act: "Disable",
  done: "Hosted cache disabled",
  work: () =>
    answerOf(
      client.PATCH("/api/v1/branch/settings", {
        params: { query: { expect: generation } },
        body: { hosted: { ...settings.hosted, listen: [], listen_tls: [] } },
      }),
    ),
});

export default function Hosted() {
  const settings = api.useQuery("get", "/api/v1/branch/settings");
  const administrator = useMay("administrator");
  const [changing, setChanging] = useState(false);
  const [question, setQuestion] = useState<Question>();
  const on = settings.data && isOn(settings.data.settings.hosted);
  const actions = administrator && settings.data && (
    <>
      <Button variant={on ? "secondary" : "primary"} onClick={() => setChanging(true)}>
        {on ? "Edit" : "Enable"}
      </Button>
      {on && (
        <Button variant="danger" onClick={() => settings.data && setQuestion(ending(settings.data))}>
          Disable
        </Button>
      )}
    </>
  );
  return (
    <View
      title="Hosted cache"
      about="A hosted cache stores downloaded content for all clients in a branch, across subnets."
      actions={actions}
    >
      <Answered of={settings}>
        {({ settings }) =>
          isOn(settings.hosted) ? (
            <Shown hosted={settings.hosted} />
          ) : (
            <Nothing title="The hosted cache is disabled">
              A hosted cache is recommended for branches with about ten or more clients.
            </Nothing>
          )
        }
      </Answered>
      {changing && settings.data && <Change settings={settings.data} onClose={() => setChanging(false)} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

function Shown({ hosted }: { hosted: Schemas["HostedCache"] }) {
  const status = api.useQuery("get", "/api/v1/branch", {}, { refetchInterval: 5000 });
  return (
    <Grid hasGutter>
      <GridItem lg={6}>
        <Card isFullHeight>
          <CardTitle component="h2">Configuration</CardTitle>
          <CardBody>
            <Facts
              columns="2Col"
              facts={[
                ["HTTP listen addresses", hosted.listen?.join(", ") || "None"],
                ["HTTPS listen addresses", hosted.listen_tls?.join(", ") || "None"],
                ["Allowed networks", hosted.networks?.join(", ") || "Any"],
                ["Maximum concurrent clients", hosted.uploads],
                ["Automatic discovery (DNS-SD)", hosted.announce ? "Enabled" : "Disabled"],
                ["Offer verification", hosted.verify ? "Enabled where possible" : "Disabled"],
              ]}
            />
          </CardBody>
        </Card>
      </GridItem>
      <GridItem lg={6}>
        <Card isFullHeight>
          <CardTitle component="h2">Cache usage</CardTitle>
          <CardBody>
            <Answered of={status}>
              {({ cache, figures }) => (
                <>
                  <Full title="Cached data" cache={cache} />
                  <Facts
                    columns="2Col"
                    facts={[
                      ["Segments", cache.entries],
                      ["Quota per client", `${hosted.client_percent}% of the cache`],
                      ["Served to clients", bytes(figures.given)],
                    ]}
                  />
                </>
              )}
            </Answered>
          </CardBody>
        </Card>
      </GridItem>
      <GridItem>
        <Card>
          <CardTitle component="h2">Usage by client</CardTitle>
          <CardBody>
            <Answered of={status}>{({ brought, cache }) => <Brought brought={brought} all={cache.bytes} />}</Answered>
          </CardBody>
        </Card>
      </GridItem>
    </Grid>
  );
}

/** Those who have brought most of what is there now. */
function Brought({ brought, all }: { brought: Schemas["Brought"][]; all: number }) {
  return (
    <Listing
      label="clients"
      rows={brought}
      keyOf={({ client }) => client ?? ""}
      columns={[
        {
          title: "Client",
          by: ({ client }) => client ?? "",
          cell: ({ client }) => client ?? "This host, including imported packages",
        },
        { title: "Cached data", by: ({ bytes }) => bytes, cell: (row) => bytes(row.bytes) },
        {
          title: "Share",
          by: ({ bytes }) => bytes,
          cell: (row) => `${Math.floor((100 * row.bytes) / Math.max(all, 1))}%`,
        },
      ]}
      empty="No client has offered content yet."
    />
  );
}

function Change({ settings, onClose }: { settings: Schemas["BranchSettings"]; onClose: () => void }) {
  const { hosted } = settings.settings;
  const on = isOn(hosted);
  const [values, setValues] = useState({
    listen: on ? (hosted.listen?.join(", ") ?? "") : "80",
    tls: on ? (hosted.listen_tls?.join(", ") ?? "") : "443",
    networks: hosted.networks?.join(", ") ?? "",
    percent: String(hosted.client_percent),
    announce: hosted.announce,
  });
  const change = (to: Partial<typeof values>) => setValues({ ...values, ...to });
  const listen = listensOf(values.listen, 80);
  const listen_tls = listensOf(values.tls, 443);
  const networks = listOf(values.networks);
  const address = (addresses: string[]) =>
    !addresses.every(isListen) && "Enter a port or an address with a port, such as 80 or 10.0.0.1:8080.";
  const wrong = {
    listen: listen.length === 0 ? "Enter at least one port or address." : address(listen),
    tls: address(listen_tls),
    networks: !networks.every(isNetwork) && "Enter networks, such as 10.1.0.0/16.",
    percent: !/^[1-9]\d?$|^100$/.test(values.percent) && "Enter a number from 1 to 100.",
  };
  const edit = useBranchEdit(
    settings,
    ({ hosted }) => hosted,
    ({ hosted }) => {
      const { announce, percent } = values;
      return { hosted: { ...hosted, listen, listen_tls, networks, announce, client_percent: Number(percent) } };
    },
  );
  return (
    <FormDialog
      title="Configure hosted cache"
      save="Save"
      wrong={Object.values(wrong).some(Boolean)}
      onSave={edit.submit}
      onClose={onClose}
    >
      <TextField
        label="HTTP listen addresses"
        value={values.listen}
        onChange={(listen) => change({ listen })}
        wrong={wrong.listen}
        help="Ports, or addresses with ports. Clients use port 80 by default."
        required
      />
      <TextField
        label="HTTPS listen addresses"
        value={values.tls}
        onChange={(tls) => change({ tls })}
        wrong={wrong.tls}
        help="Windows 7 clients send their offers to port 443."
      />
      <TextField
        label="Allowed networks"
        value={values.networks}
        onChange={(networks) => change({ networks })}
        placeholder="10.1.0.0/16"
        wrong={wrong.networks}
        help="Leave empty to allow any network."
      />
      <TextField
        label="Quota per client (%)"
        type="number"
        value={values.percent}
        onChange={(percent) => change({ percent })}
        wrong={wrong.percent}
        help="The largest share of a full cache that one client's content may use."
        required
      />
      <CheckField
        label="Automatic discovery"
        help="Advertise the hosted cache on the local subnets with DNS-SD."
        value={values.announce}
        onChange={(announce) => change({ announce })}
      />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}
