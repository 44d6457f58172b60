/** The steps that make a new site ready for a bad day. */

import { Button, Card, CardBody, CardHeader, CardTitle, GridItem, Label } from "@patternfly/react-core";
import { useState } from "react";
import { api, type Schemas } from "../../api/client";
import { addressOf } from "../../parts/site";
import { isMachine } from "../cluster/acts";
import { witnessOf } from "../cluster/members";

export function Checklist({ site }: { site: Schemas["SiteView"] }) {
  const key = `sanctum-checklist-${site.name}`;
  const [isHidden, setHidden] = useState(localStorage.getItem(key) !== null);
  const options = { enabled: !isHidden };
  const cluster = api.useQuery("get", "/api/v1/cluster", {}, options).data;
  const schedules = api.useQuery("get", "/api/v1/cluster/vm-schedules", {}, options).data;
  const backup = api.useQuery("get", "/api/v1/site/backup", {}, options).data;
  const alerts = api.useQuery("get", "/api/v1/alerts", {}, options).data;
  const reports = api.useQuery("get", "/api/v1/validations", {}, options).data;
  if (isHidden || !(cluster && schedules && backup && alerts && reports)) return null;
  const steps: [string, string, boolean][] = [
    ["Create a pool for VM disks", "/site", site.services.some(({ pools }) => pools.length)],
    [
      "Create a bridge on each node",
      "/host-networks",
      cluster.nodes.every(({ machines }) => machines?.bridges?.length),
    ],
    ["Add a second node and a witness, for failover", "/site", cluster.nodes.length > (witnessOf(cluster) ? 1 : 2)],
    ["Validate the site", "/validation", reports.length > 0],
    ["Create a VM", "/machines", cluster.roles.some(isMachine)],
    ["Add a repository, and back up the configuration", "/site", Boolean(backup.repository)],
    [
      "Schedule backups of the VMs",
      "/vm-backups",
      schedules.some(({ schedule }) => schedule.repository && !schedule.paused),
    ],
    ["Add an alert", "/alerts", alerts.length > 0],
  ];
  const done = steps.filter(([, , isDone]) => isDone).length;
  if (done === steps.length) return null;
  const hide = () => {
    localStorage.setItem(key, "hidden");
    setHidden(true);
  };
  return (
    <GridItem>
      <Card>
        <CardHeader
          actions={{
            actions: (
              <Button variant="link" onClick={hide}>
                Hide
              </Button>
            ),
          }}
        >
          <CardTitle component="h2">{`Getting started: ${done} of ${steps.length} done`}</CardTitle>
        </CardHeader>
        <CardBody>
          <ul className="checklist" aria-label="Getting started">
            {steps.map(([title, page, isDone]) => (
              <li key={title}>
                <Label isCompact color={isDone ? "green" : "grey"}>
                  {isDone ? "Done" : "To do"}
                </Label>{" "}
                {isDone ? title : <a href={addressOf(page)}>{title}</a>}
              </li>
            ))}
          </ul>
        </CardBody>
      </Card>
    </GridItem>
  );
}
