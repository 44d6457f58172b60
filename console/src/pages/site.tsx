/** The hosts of the site, or the way into a site. */

import { Button, Label, Stack } from "@patternfly/react-core";
import { api, client, type Schemas } from "../api/client";
import { answerOf } from "../parts/act";
import { type Dialogs, useDialog } from "../parts/job";
import { type Column, Listing } from "../parts/listing";
import { Section } from "../parts/section";
import { useMay } from "../parts/session";
import { addressOf, ROLES, type Service, useSite } from "../parts/site";
import { Answered, Nothing } from "../parts/trouble";
import { View } from "../parts/view";
import { MakeToken } from "./cluster/token";
import { AddPool } from "./site/add-pool";
import { SiteBackup } from "./site/backup";
import { AddHosts, CreateSite, RemoveHost } from "./site/dialogs";

const COLUMNS: Column<Service>[] = [
  {
    title: "Host",
    by: ({ host }) => host,
    cell: (service) => (service.floating ? "Any node" : <a href={addressOf("/", service)}>{service.host}</a>),
  },
  { title: "Role", by: ({ role }) => role, cell: ({ role, floating }) => (floating ? "array" : ROLES[role]) },
  { title: "Addresses", cell: ({ addresses }) => addresses.map((address) => address.replace(/:\d+$/, "")).join(", ") },
  {
    title: "Provides",
    cell: ({ witness, pools }) => [...(witness ? ["witness"] : []), ...pools.map((pool) => `pool ${pool}`)].join(", "),
  },
  {
    title: "State",
    cell: ({ error }) =>
      error ? (
        <>
          <Label color="red">Unavailable</Label> {error}
        </>
      ) : (
        <Label color="green">Online</Label>
      ),
  },
];

export default function Site() {
  const site = useSite();
  const administrator = useMay("administrator");
  const dialogs = useDialog();
  const { dialog, open, onClose } = dialogs;
  const services = site.data?.services ?? [];
  const buttons = (
    <>
      <Button onClick={() => open(<AddHosts onClose={onClose} />)}>Add hosts</Button>
      <Button variant="secondary" onClick={() => open(<AddPool services={services} onClose={onClose} />)}>
        Create pool
      </Button>
    </>
  );
  const actions = ({ host, floating }: Service) =>
    floating || services.some((one) => one.host === host && one.local)
      ? []
      : [{ title: "Remove host", isDanger: true, onClick: () => open(<RemoveHost host={host} onClose={onClose} />) }];
  return (
    <View
      title="Site"
      about="A site manages its nodes, SANs, witness and branch caches with one sign-in."
      actions={administrator && site.data?.name && buttons}
    >
      <Answered of={site}>
        {(site) =>
          site.name ? (
            <Stack hasGutter>
              <Section title="Hosts">
                <Listing
                  label="hosts"
                  rows={site.services}
                  keyOf={({ name }) => name}
                  columns={COLUMNS}
                  actions={administrator ? actions : undefined}
                  empty=""
                />
              </Section>
              <SiteBackup />
            </Stack>
          ) : (
            <Outside site={site} dialogs={administrator ? dialogs : undefined} />
          )
        }
      </Answered>
      {dialog}
    </View>
  );
}

/** A service that is not a node of a site. Only an administrator has `dialogs`. */
function Outside({ site, dialogs }: { site: Schemas["SiteView"]; dialogs?: Dialogs }) {
  const role = api.useQuery("get", "/api/v1/status").data?.role;
  const cluster = api.useQuery("get", "/api/v1/host").data?.cluster ?? undefined;
  const leave = () =>
    dialogs?.ask({
      title: `Leave site ${site.managed_by}?`,
      lost: "The site's administrators can no longer manage this service. The cluster keeps its disks, pools and witness here.",
      act: "Leave site",
      done: "Left the site",
      work: () => answerOf(client.DELETE("/api/v1/host/site")),
    });
  return (
    <Nothing title={site.managed_by ? `Site ${site.managed_by} manages this host` : "This host is not part of a site"}>
      {dialogs && (
        <div className="actions">
          {(role === "node" || cluster) && (
            <Button onClick={() => dialogs.open(<CreateSite cluster={cluster} onClose={dialogs.onClose} />)}>
              Create site
            </Button>
          )}
          <Button
            variant="secondary"
            onClick={() =>
              dialogs.open(<MakeToken only={role === "node" ? "join" : "site"} onClose={dialogs.onClose} />)
            }
          >
            Create token
          </Button>
          {site.managed_by && (
            <Button variant="secondary" onClick={leave}>
              Leave site
            </Button>
          )}
        </div>
      )}
    </Nothing>
  );
}
