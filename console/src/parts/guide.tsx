/** What is typed on an initiator to use a target. */

import { Tab, Tabs, TabTitleText } from "@patternfly/react-core";
import { useState } from "react";
import { Commands } from "./commands";
import { guides, type Props } from "./guides";

export function InitiatorGuide(props: Props) {
  const [tab, setTab] = useState<string | number>(0);
  return (
    <Tabs activeKey={tab} onSelect={(_, key) => setTab(key)} aria-label="Initiator operating system">
      {guides.map((guide, index) => (
        <Tab key={guide.title} eventKey={index} title={<TabTitleText>{guide.title}</TabTitleText>}>
          <Commands about={`for ${guide.title}`}>{guide.text(props)}</Commands>
        </Tab>
      ))}
    </Tabs>
  );
}
