/** The frame around all pages: who is signed in, where they can go, and whether the service answers. */

import {
  Alert,
  Brand,
  Masthead,
  MastheadBrand,
  MastheadContent,
  MastheadLogo,
  MastheadMain,
  MastheadToggle,
  Page,
  PageToggleButton,
  SkipToContent,
  Spinner,
  Toolbar,
  ToolbarContent,
  ToolbarItem,
} from "@patternfly/react-core";
import { useQueryClient } from "@tanstack/react-query";
import { Suspense, useEffect, useLayoutEffect, useState } from "react";
import { Route, Router, Switch } from "wouter";
import { useHashLocation } from "wouter/use-hash-location";
import { api, client, guard, isLocal, type Schemas, SIGNED_OUT, target, untilAnswered } from "./api/client";
import { useLive } from "./api/live";
import { Navigation } from "./navigation";
import { type Page as Known, pages } from "./pages";
import { useAct } from "./parts/act";
import { Menu } from "./parts/menu";
import { OwnPassword } from "./parts/password";
import { Session } from "./parts/session";
import { addressOf, HealthBadge, needsService, OnService, type Service, serviceFor, useSite } from "./parts/site";
import { TaskList } from "./parts/task-list";
import { dark, setDark } from "./parts/theme";
import { OwnTotp } from "./parts/totp";
import { Nothing, Trouble } from "./parts/trouble";
import { Help } from "./parts/view";
import { SignIn } from "./sign-in";

export function App() {
  const queries = useQueryClient();
  const [known, setKnown] = useState(guard.isKept());
  const session = api.useQuery("get", "/api/v1/session", {}, { enabled: known, ...untilAnswered });
  // A prefetched request may get its 401 before an ordinary effect runs.
  useLayoutEffect(() => {
    // A late 401 must not clear the query that the sign-in page waits for.
    if (!known) return undefined;
    const signedOut = () => {
      setKnown(false);
      queries.clear();
    };
    window.addEventListener(SIGNED_OUT, signedOut);
    return () => window.removeEventListener(SIGNED_OUT, signedOut);
  }, [queries, known]);
  const enter = () => {
    setKnown(true);
    void queries.invalidateQueries();
  };
  if (!known) return <SignIn onDone={enter} />;
  if (session.data) {
    return (
      <Session.Provider value={session.data}>
        <Frame session={session.data} />
      </Session.Provider>
    );
  }
  if (session.isLoading) return <Spinner aria-label="Loading" />;
  return <Trouble error={session.error} />;
}

/** The pages that mean something here, by their groups; nothing until it is known what the service does. */
function useOffered(): { groups: [string, Known[]][]; services: Service[] } | undefined {
  const site = useSite();
  // A host of an earlier release, through `sanctum console`, has no site.
  const services = site.data?.services ?? (isLocal && site.error ? [] : undefined);
  const isAlone = services?.length === 0;
  const role = api.useQuery("get", "/api/v1/status", {}, { enabled: !target, ...untilAnswered }).data?.role;
  useEffect(() => {
    if (isAlone && target) window.location.replace(addressOf("/"));
  }, [isAlone]);
  if (!services || (isAlone && !role)) return undefined;
  const isOffered = (page: Known) =>
    isAlone && role ? !page.of || page.of.includes(role) : !needsService(page) || serviceFor(page, services);
  const groups = Object.entries(pages).map(([title, group]): [string, Known[]] => [title, group.filter(isOffered)]);
  // In a site, the cluster's pages follow the general ones.
  const rank = ([title]: [string, Known[]]) => (isAlone ? 0 : ["Failover cluster", "Host"].indexOf(title));
  return { groups: groups.filter(([, group]) => group.length).sort((a, b) => rank(b) - rank(a)), services };
}

function Frame({ session }: { session: Schemas["Session"] }) {
  const connected = useLive(useQueryClient());
  const offered = useOffered();
  const services = offered?.services ?? [];
  const [location] = useHashLocation();
  useLayoutEffect(() => {
    // The manual scrolls to its own anchors.
    if (!location.startsWith("/manual/")) document.getElementById("content")?.scrollTo(0, 0);
  }, [location]);
  return (
    <Router hook={useHashLocation}>
      <Page
        masthead={<Head session={session} />}
        sidebar={<Navigation offered={offered?.groups ?? []} services={services} role={session.role} />}
        isManagedSidebar
        skipToContent={
          <SkipToContent
            href="#content"
            onClick={(event) => {
              // The address after the # is the page that is shown.
              event.preventDefault();
              document.getElementById("content")?.focus();
            }}
          >
            Skip to content
          </SkipToContent>
        }
        mainContainerId="content"
      >
        {!connected && (
          <Alert isInline variant="warning" title="The service is not responding">
            The data on this page may be out of date. The web console reconnects automatically. After a failover, reload
            the page if your browser has to accept the new node's certificate.
          </Alert>
        )}
        <Suspense fallback={<Spinner aria-label="Loading" />}>
          {offered ? (
            <Switch>
              {offered.groups
                .flatMap(([, group]) => group)
                .map((page) => (
                  <Route key={page.path} path={page.path} nest={page.path !== "/"}>
                    <Help.Provider value={page.help}>
                      <OnService page={page} services={services}>
                        <page.view />
                      </OnService>
                    </Help.Provider>
                  </Route>
                ))}
              <Route>
                <Nothing title="Page not found">Select a page in the navigation.</Nothing>
              </Route>
            </Switch>
          ) : (
            <Spinner aria-label="Loading" />
          )}
        </Suspense>
      </Page>
    </Router>
  );
}

function Head({ session }: { session: Schemas["Session"] }) {
  const site = useSite().data?.name;
  const own = api.useQuery("get", "/api/v1/setup").data?.host;
  const host = site ?? own;
  useEffect(() => {
    document.title = host ? `${host} · Sanctum` : "Sanctum";
  }, [host]);
  return (
    <Masthead>
      <MastheadMain>
        <MastheadToggle>
          <PageToggleButton aria-label="Navigation" isHamburgerButton />
        </MastheadToggle>
        <MastheadBrand>
          <MastheadLogo href={addressOf("/")}>
            <Brand src="./icon.svg" alt="Sanctum" heights={{ default: "36px" }} />
          </MastheadLogo>
        </MastheadBrand>
      </MastheadMain>
      <MastheadContent>
        <Toolbar>
          <ToolbarContent alignItems="center">
            <ToolbarItem>{host}</ToolbarItem>
            {site && (
              <ToolbarItem>
                <HealthBadge />
              </ToolbarItem>
            )}
            <ToolbarItem align={{ default: "alignEnd" }}>
              <TaskList />
            </ToolbarItem>
            <ToolbarItem>
              <Own session={session} />
            </ToolbarItem>
          </ToolbarContent>
        </Toolbar>
      </MastheadContent>
    </Masthead>
  );
}

/** What belongs to whoever is signed in. */
function Own({ session }: { session: Schemas["Session"] }) {
  const act = useAct();
  const [isDark, setIsDark] = useState(dark());
  const [password, setPassword] = useState(false);
  const [totp, setTotp] = useState(false);
  const turn = () => {
    setDark(!isDark);
    setIsDark(!isDark);
  };
  const leave = async () => {
    await act("Signed out", () => client.DELETE("/api/v1/session"));
    guard.forget();
  };
  const own = [
    ...(session.directory ? [] : [{ title: "Change password", onClick: () => setPassword(true) }]),
    { title: "Two-factor authentication", onClick: () => setTotp(true) },
    { title: "Sign out", onClick: () => void leave() },
  ];
  return (
    <>
      <Menu
        plain
        title={`${session.name} (${session.role})`}
        items={[{ title: isDark ? "Light theme" : "Dark theme", onClick: turn }, ...(isLocal ? [] : own)]}
      />
      {totp && <OwnTotp onClose={() => setTotp(false)} />}
      {password && <OwnPassword onClose={() => setPassword(false)} />}
    </>
  );
}
