/** The service's API: typed by its OpenAPI document, with its problems as errors. */

import createClient, { type Middleware } from "openapi-fetch";
import createQueries from "openapi-react-query";
import type { Readable } from "openapi-typescript-helpers";
import type { components, paths } from "./schema";

/** The types of the API, as its answers have them. */
export type Schemas = { [Name in keyof components["schemas"]]: Readable<components["schemas"][Name]> };
export type Problem = Schemas["Problem"];
export type Role = Schemas["UserRole"];

/** Header and place of what says that a request comes from this page. */
const GUARD = "x-sanctum-guard";
const KEPT = "sanctum-guard";

/** Told to the window when the service does not know who asks any more. */
export const SIGNED_OUT = "sanctum-signed-out";

/** The page comes from `sanctum console`: it asks for nobody's password, and knows other hosts. */
export const isLocal = window.location.protocol === "http:";

export const guard = {
  isKept: () => isLocal || localStorage.getItem(KEPT) !== null,
  headers(): Record<string, string> {
    const kept = localStorage.getItem(KEPT);
    return kept === null ? {} : { [GUARD]: kept };
  },
  /** For a WebSocket, which takes no headers. */
  protocols(): string[] {
    return Object.values(guard.headers()).map((kept) => `sanctum-guard.${kept}`);
  },
  keep(session: Schemas["Session"]) {
    if (session.guard) localStorage.setItem(KEPT, session.guard);
  },
  forget() {
    // There is nobody to sign in: what is wrong is told where it is asked.
    if (isLocal) return;
    localStorage.removeItem(KEPT);
    window.dispatchEvent(new Event(SIGNED_OUT));
  },
};

const middleware: Middleware = {
  onRequest({ request }) {
    for (const [name, value] of Object.entries(guard.headers())) request.headers.set(name, value);
    return request;
  },
  onResponse({ request, response }) {
    // A wrong password is no reason to leave.
    if (response.status === 401 && !(request.method !== "GET" && /\/(session|setup|password)$/.test(request.url)))
      guard.forget();
  },
};

/** The page lies beside the API, whatever path both have. */
export const base = new URL(".", document.baseURI).pathname.replace(/\/$/, "");

/** The `HOST/ROLE` of the site's service that this page manages, unless that is the service that served it. It changes only with a page load. */
export const target = new URLSearchParams(window.location.search).get("on")?.match(/^\w[\w.-]*\/[a-z]+$/)?.[0];

/** The path of a request, through the node's forwarding if the page has a target. The session and the site stay with the node. */
export const routed = (path: string, to = target) =>
  to ? path.replace(/\/api\/v1\/(?!(session|setup|site|hosts)\b)/, `/api/v1/site/hosts/${to}/`) : path;

/** Requests that go to a service of the site. */
export const requestTo = (to?: string): typeof Request =>
  class extends Request {
    constructor(url: RequestInfo | URL, init?: RequestInit) {
      super(typeof url === "string" ? routed(url, to) : url, init);
    }
  };

export const client = createClient<paths>({ baseUrl: base, Request: requestTo(target) });
client.use(middleware);

/** Always asks the service that served the page. */
export const homeClient = createClient<paths>({ baseUrl: base });
homeClient.use(middleware);

/** Queries and mutations of React for every operation. */
export const api = createQueries(client);

/** Asks again while there is no answer. */
export const untilAnswered = {
  refetchInterval: (query: { state: { error: unknown } }) => (query.state.error ? 2000 : (false as const)),
};

/** Any failure as a problem. */
export function problemOf(error: unknown): Problem {
  if (typeof error === "object" && error !== null && "code" in error && "what" in error) return error as Problem;
  return {
    code: "busy",
    what: "The service is not responding",
    next_step: "Try again. If the error persists, check the service on the host with `systemctl status 'sanctum-*'`.",
    details: error instanceof Error ? [error.message] : [],
  };
}
