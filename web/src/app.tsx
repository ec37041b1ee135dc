// The frame around every page: navigation, the state of the connection, and the login.

import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { hasRole, session, type Session } from "./api/client";
import { clock, number } from "./format";
import { Finder } from "./parts/finder";
import { Account, Login, NoGrants } from "./parts/login";
import { isWithheld, sections } from "./sections";
import { address, href } from "./state/address";
import { cluster, watchCluster } from "./state/cluster";
import { state, overallState } from "./state/objects";
import {
  inCluster,
  isProblem,
  isStale,
  outage,
  reported,
  status,
  watchStatus,
} from "./state/status";
import { dark, toggleTheme } from "./state/theme";
import { Actions } from "./ui/action";
import { Icon } from "./ui/icon";
import { Card, Empty, Failure, Missing, Note, Page, Skeleton } from "./ui/layout";
import { Badge, Prose } from "./ui/text";

export function App() {
  const current = session.use();
  if (current === "refused") return <Login />;
  if (current?.caller && !hasRole("viewer")) return <NoGrants caller={current.caller} />;
  return current && <Frame session={current} />;
}

function Frame({ session }: { session: Session }) {
  const [section = "", object = ""] = address.use();
  const [menuOpen, setMenuOpen] = useState(false);
  const [finding, setFinding] = useState(false);
  const main = useRef<HTMLElement>(null);
  status.use();
  outage.use();
  useEffect(watchStatus, []);
  const isInCluster = inCluster();
  useEffect(() => (isInCluster ? watchCluster() : undefined), [isInCluster]);
  useEffect(() => {
    setMenuOpen(false);
    scrollTo(0, 0);
    main.current?.focus({ preventScroll: true });
  }, [section, object]);
  useEffect(() => {
    const key = (event: KeyboardEvent) => {
      if (event.key !== "/" || (event.target as Element).closest("input, textarea, dialog")) return;
      event.preventDefault();
      setFinding(true);
    };
    addEventListener("keydown", key);
    return () => removeEventListener("keydown", key);
  }, []);

  const pages = Object.values(sections())
    .flat()
    .flatMap(({ path, link }) => (link ? { icon: link[0], name: link[1], to: href(path) } : []));
  return (
    <div class="frame">
      <aside class={menuOpen ? "open" : ""}>
        <div class="brand">
          <img src="/icon.svg" alt="" />
          <div>
            <b>Shoal</b>
            <span title={session.Host}>{session.Context}</span>
          </div>
          {problems().length > 0 && (
            <a href={href()}>
              <Badge {...overallState()} />
            </a>
          )}
          <button
            class="quiet"
            aria-label="Menu"
            aria-expanded={menuOpen}
            onClick={() => setMenuOpen(!menuOpen)}
          >
            <Icon name="menu" />
          </button>
        </div>
        <button class="find" onClick={() => setFinding(true)}>
          <Icon name="search" /> Go to <kbd>/</kbd>
        </button>
        {status.value && <Navigation current={section === "tasks" ? "services" : section} />}
        <footer>
          <Badge {...connection()} />
          {session.ReadOnly && <span class="muted">Read-only</span>}
          <button
            class="quiet"
            aria-label="Dark theme"
            aria-pressed={dark.use()}
            onClick={toggleTheme}
          >
            <Icon name="theme" />
          </button>
        </footer>
        {session.caller?.Login && <Account caller={session.caller} />}
      </aside>
      <main ref={main} class={isStale() ? "flow stale" : "flow"} tabIndex={-1}>
        <Staleness />
        <Content key={`${section}/${object}`} section={section} object={object} />
      </main>
      {finding && <Finder pages={pages} onClose={() => setFinding(false)} />}
      <Actions />
    </div>
  );
}

function connection() {
  if (outage.value) return state("bad", "offline");
  return isStale() ? state("warn", "no leader") : state("ok", "live");
}

const problems = () => reported.filter(isProblem);

function Navigation({ current }: { current: string }) {
  const count = problems().length;
  return (
    <nav aria-label="Sections">
      {Object.entries(sections()).map(([heading, all]) => [
        heading && <p>{heading}</p>,
        all.map(
          ({ path, link }) =>
            link && (
              <a href={href(path)} aria-current={path === current && "page"}>
                <Icon name={link[0]} />
                {link[1]}
                {!path && count > 0 && (
                  <span class={`count ${overallState().tone}`}>{number(count)}</span>
                )}
              </a>
            ),
        ),
      ])}
    </nav>
  );
}

/** Says why the page is not current, if it is not. */
function Staleness() {
  const { error } = cluster.use();
  if (outage.value) {
    return (
      <Note tone="bad">
        <b>No connection since {clock(outage.value.sinceMs)}.</b> This page shows the last known
        state, and keeps trying to reconnect. <Prose text={outage.value.error.message} />
      </Note>
    );
  }
  return (
    inCluster() &&
    (status.value?.Stale || error) && (
      <Note tone="warn">
        <b>This page may be out of date.</b> Machines that are up keep their containers running.{" "}
        <Prose text={error?.message ?? "The managers have no leader."} />
      </Note>
    )
  );
}

function Content({ section, object }: { section: string; object: string }) {
  const [crash] = useErrorBoundary();
  const { loaded, error } = cluster.use();
  const found = Object.values(sections())
    .flat()
    .find((it) => it.path === section);
  if (crash) return <Failure error={new Error(`This page has a bug: ${crash}`)} />;
  if (!status.value) return !outage.value && <Skeleton />;
  if (found?.watches && !loaded.objects) return !error && <Skeleton />;
  if (object && found?.one) return <found.one name={object} />;
  if (isWithheld(section)) return <Withheld />;
  return found?.list ? <found.list /> : <Missing kind="page" name={section} />;
}

const Withheld = () => (
  <Page title="No access">
    <Card>
      <Empty
        icon="secrets"
        title="Your role does not include this page"
        text="An admin can give you another role."
      />
    </Card>
  </Page>
);
