/** Requests the data of the first page early. Otherwise each request waits until its parent component has rendered. */

import type { QueryClient } from "@tanstack/react-query";
import { api, guard, target } from "./client";

export function prefetch(queries: QueryClient) {
  // The component that needs a failed request repeats it and shows the error.
  if (guard.isKept() && !target) request(queries).catch(() => undefined);
}

/** The arguments form the query keys, so they must match those of the components. */
async function request(queries: QueryClient) {
  await queries.fetchQuery(api.queryOptions("get", "/api/v1/session", {}));
  void queries.prefetchQuery(api.queryOptions("get", "/api/v1/site", {}));
  void queries.prefetchQuery(api.queryOptions("get", "/api/v1/status", {}));
  if (!(await queries.fetchQuery(api.queryOptions("get", "/api/v1/host"))).cluster) return;
  void queries.prefetchQuery(api.queryOptions("get", "/api/v1/cluster", {}));
  const page = window.location.hash.slice(2);
  if (page === "") void queries.prefetchQuery(api.queryOptions("get", "/api/v1/capacity", {}));
  if (page === "machines") void queries.prefetchQuery(api.queryOptions("get", "/api/v1/cluster/machines", {}));
}
