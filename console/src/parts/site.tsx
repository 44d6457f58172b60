/** The services of the site, and the choice of the one that a page manages. */

import { Flex, FlexItem, FormSelect, FormSelectOption, Label, PageSection } from "@patternfly/react-core";
import { useQuery } from "@tanstack/react-query";
import { type ReactNode, useEffect } from "react";
import { api, homeClient, type Schemas, target } from "../api/client";
import type { Page } from "../pages";
import { answerOf } from "./act";
import { some } from "./words";

export type Service = Schemas["SiteService"];

export const ROLES = { node: "node", san: "SAN", witness: "witness", branch: "branch cache" } as const;

export const useSite = () => api.useQuery("get", "/api/v1/site", {}, { refetchInterval: 5000 });

export const targetOf = ({ host, role }: Service) => `${host}/${role}`;

/** The address of a page for a service, or for the whole site. A service is always named, because a failover changes which node answers. */
export function addressOf(path: string, service?: Service) {
  const wanted = service && targetOf(service);
  return wanted === target ? `#${path}` : `${window.location.pathname}${wanted ? `?on=${wanted}` : ""}#${path}`;
}

const fits = (page: Page, { role }: Service) => page.on !== "site" && (!page.of || page.of.includes(role));
const current = (services: Service[]) => services.find((one) => targetOf(one) === target);

/** Whether a page is always about one service. */
export const needsService = (page: Page) => page.on !== undefined && page.on !== "site";

/** The service that a link to a page leads to. Undefined for the whole site, or if the site has no service for the page. */
export function serviceFor(page: Page, services: Service[]) {
  const candidates = services.filter(({ role }) => role === page.on);
  return current(candidates) ?? candidates.find(({ pools, local }) => local || pools.length > 0) ?? candidates[0];
}

/** Shows a page with a choice of its service, or goes to the service that has the page. */
export function OnService({ page, services, children }: { page: Page; services: Service[]; children: ReactNode }) {
  const shown = current(services);
  const isSite = services.length > 0;
  const isRight = !isSite || (target ? shown !== undefined && fits(page, shown) : !needsService(page));
  const right = serviceFor(page, services);
  useEffect(() => {
    if (!isRight) window.location.replace(addressOf(window.location.hash.slice(1), right));
  }, [isRight, right]);
  if (!isRight) return null;
  const isBesideNode = (one: Service) =>
    one.role !== "node" && services.some(({ host, role }) => host === one.host && role === "node");
  const choices = services.filter(
    (one) =>
      one === shown ||
      (fits(page, one) && [undefined, "node", one.role].includes(page.on) && !(page.perHost && isBesideNode(one))),
  );
  const choose = (wanted: string) =>
    window.location.assign(
      addressOf(
        page.path,
        choices.find((one) => targetOf(one) === wanted),
      ),
    );
  return (
    <>
      {isSite && page.on !== "site" && (
        <PageSection aria-label="Host">
          <Flex alignItems={{ default: "alignItemsCenter" }}>
            <FlexItem>Host</FlexItem>
            <FlexItem>
              <FormSelect aria-label="Managed host" value={target ?? ""} onChange={(_, wanted) => choose(wanted)}>
                {!needsService(page) && <FormSelectOption value="" label="Whole site" />}
                {choices.map((one) => (
                  <FormSelectOption key={one.name} value={targetOf(one)} label={`${one.host} (${ROLES[one.role]})`} />
                ))}
              </FormSelect>
            </FlexItem>
          </Flex>
        </PageSection>
      )}
      {children}
    </>
  );
}

/** The health of the whole site, as a link to the dashboard. */
export function HealthBadge() {
  const { data, error } = useQuery({
    queryKey: ["site health"],
    queryFn: () => answerOf(homeClient.GET("/api/v1/health", { signal: AbortSignal.timeout(8000) })),
    refetchInterval: 5000,
    networkMode: "always",
  });
  const health = error ? undefined : data;
  const status = health?.status === "ok" ? "success" : health?.status === "critical" ? "danger" : "warning";
  const text = health?.status === "ok" ? "Healthy" : health ? some(health.checks.length, "problem") : "Health unknown";
  return data || error ? (
    <Label status={status} href={addressOf("/")}>
      {text}
    </Label>
  ) : null;
}
