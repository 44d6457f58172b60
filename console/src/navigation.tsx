/** The sidebar: the pages and, in a site, its objects and a search for both. */

import {
  Nav,
  NavExpandable,
  NavGroup,
  NavItem,
  PageContext,
  PageSidebar,
  PageSidebarBody,
  SearchInput,
} from "@patternfly/react-core";
import { useQuery } from "@tanstack/react-query";
import { useContext, useState } from "react";
import { useHashLocation } from "wouter/use-hash-location";
import { homeClient, type Role, type Schemas, target } from "./api/client";
import type { Page } from "./pages";
import { isMachine } from "./pages/cluster/acts";
import { answerOf } from "./parts/act";
import { may } from "./parts/session";
import { addressOf, ROLES, type Service, serviceFor, targetOf } from "./parts/site";

/** The entries of a group. The search finds the others. */
const LISTED = 12;

interface Entry {
  title: string;
  path: string;
  service?: Service;
}

type Group = [string, Entry[]];

function objectsOf(services: Service[], cluster?: Schemas["ClusterView"]): Group[] {
  const roles = (wanted: boolean, base: string) =>
    (cluster?.roles ?? [])
      .filter((role) => isMachine(role) === wanted)
      .map(({ name }) => ({ title: name, path: `${base}/${encodeURIComponent(name)}` }));
  const pools = [...new Set(services.flatMap(({ pools }) => pools))].map((pool) => ({
    title: `Pool ${pool}`,
    path: "/storage",
  }));
  const disks = (cluster?.disks ?? [])
    .filter(({ pool }) => !pool)
    .map(({ name }) => ({ title: `Disk ${name}`, path: "/cluster" }));
  return [
    ["VMs", roles(true, "/machines")],
    ["Roles", roles(false, "/cluster/role")],
    ["Storage", [...pools, ...disks]],
    ["Hosts", services.map((service) => ({ title: `${service.host} (${ROLES[service.role]})`, path: "/", service }))],
  ];
}

export function Navigation({
  offered,
  services,
  role,
}: {
  offered: [string, Page[]][];
  services: Service[];
  role: Role;
}) {
  const [location] = useHashLocation();
  const [search, setSearch] = useState("");
  const { isSidebarOpen } = useContext(PageContext);
  const isSite = services.length > 0;
  const cluster = useQuery({
    // Without a target, the pages share this query.
    queryKey: target ? ["site objects"] : ["get", "/api/v1/cluster", {}],
    queryFn: () => answerOf(homeClient.GET("/api/v1/cluster")),
    enabled: isSite,
    refetchInterval: 10_000,
  }).data;
  const wanted = search.trim().toLowerCase();
  const isHere = (path: string) => (path === "/" ? location === "/" : location.startsWith(path));
  const usesCeph = cluster?.disks.some(({ gateways }) => gateways?.length);
  const isUnused = (page: Page) => isSite && page.optional && !(page.path === "/gateways" && usesCeph);
  const entries = (group: Page[], unused: boolean) =>
    group
      .filter((page) => (!page.least || may(role, page.least)) && Boolean(isUnused(page)) === unused)
      .map((page) => ({ ...page, service: serviceFor(page, services) }));
  const pages = offered.map(
    ([title, group]): Group => [isSite && title === "Host" ? "General" : title, entries(group, false)],
  );
  const more: Group = ["More", offered.flatMap(([, group]) => entries(group, true))];
  const objects = isSite ? objectsOf(services, cluster) : [];
  const matching = (groups: Group[]) =>
    groups
      .map(([title, all]): Group => [title, all.filter(({ title }) => title.toLowerCase().includes(wanted))])
      .filter(([, all]) => all.length);
  const item = ({ title, path, service }: Entry, isActive: boolean) => (
    <NavItem key={title} to={addressOf(path, service)} isActive={isActive} onClick={() => setSearch("")}>
      {title}
    </NavItem>
  );
  const expandable = ([title, all]: Group) => (
    <NavExpandable key={`${title} ${wanted !== ""}`} title={`${title} (${all.length})`} isExpanded={wanted !== ""}>
      {all
        .slice(0, LISTED)
        .map((entry) => item(entry, location === entry.path && (entry.service && targetOf(entry.service)) === target))}
      {all.length > LISTED && <li className="search subtle">{`Search to find ${all.length - LISTED} more`}</li>}
    </NavExpandable>
  );
  const [foundObjects, foundPages, foundMore] = [matching(objects), matching(pages), matching([more])];
  return (
    <PageSidebar>
      <PageSidebarBody inert={!isSidebarOpen}>
        {isSite && (
          <div className="search">
            <SearchInput
              aria-label="Search the site"
              placeholder="Search"
              value={search}
              onChange={(_, text) => setSearch(text)}
              onClear={() => setSearch("")}
            />
          </div>
        )}
        <Nav aria-label="Pages">
          {foundObjects.length > 0 && <NavGroup title="Objects">{foundObjects.map(expandable)}</NavGroup>}
          {foundPages.map(([title, all]) => (
            <NavGroup key={title} title={title}>
              {all.map((entry) => item(entry, isHere(entry.path)))}
            </NavGroup>
          ))}
          {foundMore.length > 0 && <NavGroup title="Not in use">{foundMore.map(expandable)}</NavGroup>}
          {wanted && !(foundObjects.length + foundPages.length + foundMore.length) && (
            <p className="search">No results</p>
          )}
        </Nav>
      </PageSidebarBody>
    </PageSidebar>
  );
}
