/** The buttons below a failing health check. */

import { Button } from "@patternfly/react-core";
import { requestTo, type Schemas, target } from "../../api/client";
import { pages } from "../../pages";
import { answerOf, useAct } from "../../parts/act";
import { useMay } from "../../parts/session";
import { addressOf, needsService, targetOf, useSite } from "../../parts/site";
import { remediesOf } from "./remedies";

export function RemedyButtons({ check }: { check: Schemas["HealthCheck"] }) {
  const act = useAct();
  const operator = useMay("operator");
  const services = useSite().data?.services ?? [];
  const service = services.find((one) =>
    check.scope === "member" ? one.name === check.host : targetOf(one) === target,
  );
  // Outside a site, this console cannot act on another host.
  if (check.scope === "member" && !service) return null;
  const via = { Request: requestTo(service && targetOf(service)) };
  return remediesOf(check.remedy).map(({ title, send, page = "" }) => {
    const known = Object.values(pages)
      .flat()
      .find(({ path }) => path === page);
    const link = { component: "a" as const, href: addressOf(page, known && needsService(known) ? service : undefined) };
    const action = send ? { onClick: () => void act(`Requested: ${title}`, () => answerOf(send(via))) } : link;
    return (
      (operator || !send) && (
        <Button key={title} variant="secondary" size="sm" {...action}>
          {title}
        </Button>
      )
    );
  });
}
