/** The commands that connect an initiator to a target. */

import { Tab, Tabs, TabTitleText } from "@patternfly/react-core";
import { useState } from "react";
import { api } from "../api/client";
import { Commands } from "./commands";
import { Answered } from "./trouble";

const SYSTEMS = [
  ["Linux", "linux"],
  ["Windows", "windows"],
  ["ESXi", "esxi"],
] as const;

/** `portal` is an address and port. Its address is used for a portal that listens on all addresses. */
export function InitiatorGuide({ target, portal, user }: { target: string; portal: string; user?: string }) {
  const [tab, setTab] = useState<string | number>(0);
  const params = { path: { target }, query: { user, host: portal.slice(0, portal.lastIndexOf(":")) } };
  return (
    <Answered of={api.useQuery("get", "/api/v1/targets/{target}/connection", { params })}>
      {(connection) => (
        <Tabs activeKey={tab} onSelect={(_, key) => setTab(key)} aria-label="Initiator operating system">
          {SYSTEMS.map(([title, key], index) => (
            <Tab key={key} eventKey={index} title={<TabTitleText>{title}</TabTitleText>}>
              <Commands about={`for ${title}`}>{connection[key].join("\n")}</Commands>
            </Tab>
          ))}
        </Tabs>
      )}
    </Answered>
  );
}
