/** A titled card of a page, with its own buttons. */

import { Card, CardBody, CardHeader, CardTitle, StackItem } from "@patternfly/react-core";
import type { ReactNode } from "react";

export function Section({ title, actions, children }: { title: string; actions?: ReactNode; children: ReactNode }) {
  return (
    <StackItem>
      <Card>
        <CardHeader actions={{ actions }}>
          <CardTitle component="h2">{title}</CardTitle>
        </CardHeader>
        <CardBody>{children}</CardBody>
      </Card>
    </StackItem>
  );
}
