/** Every page, by the part of the navigation that it is in. To add one is to add a line here, and a file for it. */

import { type ComponentType, lazy } from "react";
import type { Role, Schemas } from "./api/client";
// The pages that most visits start with, and those that they import, are part of the first download.
// They may read `pages` only while they render.
import Cluster from "./pages/cluster";
import General from "./pages/general";
import Machines from "./pages/machines";
import Validation from "./pages/validation";

export interface Page {
  /** After the `#` of the address. What comes behind it is the page's own. */
  path: string;
  title: string;
  view: ComponentType;
  /** The manual page that the Help link opens, without ".md". */
  help?: string;
  /** Who sees it in the navigation; everybody unless said. */
  least?: Role;
  /** What a service does for which it means something; all services have it unless said. */
  of?: Schemas["ServiceRole"][];
  /** In a site: the role that shows it by default, or "site" if it is the same for all hosts. Otherwise it shows the site or one service. */
  on?: "node" | "san" | "branch" | "site";
  /** It is about the whole host, so a host's node shows it for all its services. */
  perHost?: boolean;
  /** Most sites do not use it, so their navigation puts it away. */
  optional?: boolean;
}

/** Those that have disks: a branch cache has none. */
const DISKS: Page["of"] = ["san", "node", "witness"];
const BRANCH: Page["of"] = ["branch"];

export const pages: Record<string, Page[]> = {
  Host: [
    { path: "/", title: "Dashboard", help: "health", view: General },
    { path: "/site", on: "site", title: "Site", help: "site", view: lazy(() => import("./pages/site")) },
    {
      path: "/performance",
      on: "node",
      title: "Performance",
      help: "performance",
      view: lazy(() => import("./pages/performance")),
      of: DISKS,
    },
    { path: "/events", title: "Events", help: "troubleshooting", view: lazy(() => import("./pages/events")) },
    { path: "/alerts", title: "Alerts", help: "alerts", view: lazy(() => import("./pages/alerts")) },
    {
      path: "/settings",
      on: "node",
      title: "Settings",
      help: "reference/settings",
      view: lazy(() => import("./pages/settings")),
    },
    {
      path: "/host-networks",
      on: "node",
      perHost: true,
      title: "Host networks",
      help: "host-setup",
      view: lazy(() => import("./pages/host-networks")),
    },
    {
      path: "/maintenance",
      on: "node",
      title: "Maintenance",
      help: "troubleshooting",
      view: lazy(() => import("./pages/maintenance")),
      least: "administrator",
    },
    {
      path: "/people",
      on: "site",
      title: "Users and tokens",
      help: "users",
      view: lazy(() => import("./pages/people")),
      least: "administrator",
    },
  ],
  "iSCSI SAN": [
    {
      path: "/targets",
      on: "san",
      title: "Targets",
      help: "san",
      view: lazy(() => import("./pages/targets")),
      of: DISKS,
    },
    {
      path: "/devices",
      on: "san",
      title: "Devices",
      help: "san",
      view: lazy(() => import("./pages/devices")),
      of: DISKS,
    },
    {
      path: "/pools",
      on: "san",
      title: "Storage pools",
      help: "pools",
      view: lazy(() => import("./pages/pools")),
      of: DISKS,
    },
    {
      path: "/mounts",
      on: "san",
      title: "Disks and shares",
      help: "host-setup",
      view: lazy(() => import("./pages/mounts")),
      of: ["san"],
    },
    {
      path: "/access",
      on: "san",
      title: "Access rules",
      help: "san",
      view: lazy(() => import("./pages/access")),
      of: DISKS,
    },
    {
      path: "/chap",
      on: "san",
      title: "CHAP accounts",
      help: "san",
      view: lazy(() => import("./pages/chap")),
      of: DISKS,
    },
    {
      path: "/network",
      on: "san",
      title: "Network",
      help: "san",
      view: lazy(() => import("./pages/network")),
      of: DISKS,
    },
    {
      path: "/sessions",
      on: "san",
      title: "Sessions",
      help: "san",
      view: lazy(() => import("./pages/sessions")),
      of: DISKS,
    },
    {
      path: "/gateways",
      on: "san",
      optional: true,
      title: "Ceph gateways",
      help: "ceph",
      view: lazy(() => import("./pages/gateways")),
      of: DISKS,
    },
  ],
  "Data protection": [
    {
      path: "/snapshots",
      on: "san",
      title: "Snapshots",
      help: "snapshots",
      view: lazy(() => import("./pages/snapshots")),
      of: DISKS,
    },
    {
      path: "/backups",
      on: "san",
      title: "Backups",
      help: "backup",
      view: lazy(() => import("./pages/backups")),
      of: DISKS,
    },
  ],
  Disks: [
    {
      path: "/disks",
      on: "node",
      optional: true,
      title: "Initiator and disks",
      help: "initiators",
      view: lazy(() => import("./pages/disks")),
      of: DISKS,
    },
  ],
  "Failover cluster": [
    {
      path: "/cluster",
      on: "site",
      title: "Cluster",
      help: "cluster",
      view: Cluster,
      of: DISKS,
    },
    {
      path: "/machines",
      on: "site",
      title: "Virtual machines",
      help: "vms",
      view: Machines,
      of: DISKS,
    },
    {
      path: "/storage",
      on: "site",
      title: "Cluster storage",
      help: "pools",
      view: lazy(() => import("./pages/storage")),
      of: DISKS,
    },
    {
      path: "/replicated",
      on: "site",
      title: "Replicated storage",
      help: "replicated-storage",
      view: lazy(() => import("./pages/replicated")),
      of: DISKS,
    },
    {
      path: "/isos",
      on: "site",
      title: "ISO library",
      help: "vm-import",
      view: lazy(() => import("./pages/isos")),
      of: DISKS,
    },
    {
      path: "/vm-backups",
      on: "site",
      title: "VM backups",
      help: "vm-backup",
      view: lazy(() => import("./pages/vm-backups")),
      of: DISKS,
    },
    {
      path: "/validation",
      on: "site",
      title: "Validation",
      help: "cluster",
      view: Validation,
      of: DISKS,
    },
  ],
  "Branch cache": [
    {
      path: "/branch",
      on: "branch",
      title: "Overview",
      help: "branch-cache",
      view: lazy(() => import("./pages/branch")),
      of: BRANCH,
    },
    {
      path: "/fetched",
      on: "branch",
      title: "Downloads",
      help: "branch-cache",
      view: lazy(() => import("./pages/branch/fetched")),
      least: "operator",
      of: BRANCH,
    },
    {
      path: "/published",
      on: "branch",
      title: "Content server",
      help: "branch-cache",
      view: lazy(() => import("./pages/branch/published")),
      of: BRANCH,
    },
    {
      path: "/hosted",
      on: "branch",
      title: "Hosted cache",
      help: "branch-cache",
      view: lazy(() => import("./pages/branch/hosted")),
      of: BRANCH,
    },
  ],
  Documentation: [{ path: "/manual", on: "site", title: "Manual", view: lazy(() => import("./pages/manual")) }],
};
