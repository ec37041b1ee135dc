// The applications on the overview. However many there are, this makes three requests.

import { useState } from "preact/hooks";
import { ANY_DEPLOYER, may } from "../api/client";
import { naturally, number } from "../format";
import { type Application, applications, applicationState } from "../state/applications";
import { cluster } from "../state/cluster";
import { urgency } from "../state/objects";
import { href } from "../state/route";
import { useRoutes, useTraffic } from "../state/routes";
import { useStacks } from "../state/stacks";
import { isStale, status } from "../state/status";
import { canWrite } from "../ui/action";
import { Card, Empty, Search, Skeleton, Unread } from "../ui/layout";
import { Command } from "../ui/text";
import { ApplicationCard } from "./application-card";

const FIRST_CARDS = 12;

/** Every application with its state. `all` is missing until the first answers are there. */
export function useApplications() {
  const { service, volume } = cluster.use();
  const conditions = status.use()?.Conditions ?? [];
  const [routes, stacks, traffic] = [useRoutes(), useStacks(), useTraffic()];
  // Without its routes, an application might look well although no visitor reaches it.
  const hasAnswers = [routes, stacks].every((it) => it.data ?? it.error);
  const all = applications({
    services: service.values(),
    volumes: volume.values(),
    routes: routes.data ?? [],
    stacks: stacks.data ?? [],
    conditions,
  }).map((app) => ({ app, state: applicationState(app, traffic.data) }));
  return {
    all: hasAnswers ? all : undefined,
    traffic: traffic.data,
    error: routes.error ?? stacks.error ?? traffic.error,
    lacksRoutes: !!routes.error,
  };
}

export function Applications(props: ReturnType<typeof useApplications>) {
  const { all, traffic, error, lacksRoutes } = props;
  const [text, setText] = useState("");
  const [limit, setLimit] = useState(FIRST_CARDS);
  if (!all) return <Skeleton />;
  if (!all.length) return <FirstSteps />;
  const cards = all.filter(({ app }) => matches(app, text.trim().toLowerCase()));
  // Trouble comes first and previews last. A deployment does not make a card jump.
  const rank = ({ app, state }: (typeof cards)[number]) =>
    Math.min(urgency(state), 2) * 2 + +!!app.summary?.ExpiresAt;
  cards.sort((a, b) => rank(a) - rank(b) || naturally(a.app.name, b.app.name));
  return (
    <section class={lacksRoutes ? "flow stale" : "flow"} aria-label="Applications">
      <header class="section-head">
        <h2>Applications</h2>
        <span class="muted">
          {text && `${number(cards.length)} of `}
          {number(all.length)}
        </span>
        {(all.length > FIRST_CARDS || text) && (
          <Search label="Filter by name or address" value={text} onInput={setText} />
        )}
      </header>
      {!isStale() && <Unread error={error} />}
      <div class="applications">
        {cards.slice(0, limit).map((it) => (
          <ApplicationCard key={`${it.app.kind} ${it.app.name}`} {...it} traffic={traffic} />
        ))}
      </div>
      {!cards.length && <Empty icon="search" title="Nothing matches" />}
      {cards.length > limit && (
        <button onClick={() => setLimit(2 * limit)}>
          Show more of the other {number(cards.length - limit)}
        </button>
      )}
    </section>
  );
}

const matches = ({ name, routes }: Application, text: string) =>
  [name, ...routes.map((it) => it.Name)].some((it) => it.toLowerCase().includes(text));

/** What a cluster without applications shows in their place. */
function FirstSteps() {
  if (!may(ANY_DEPLOYER)) {
    const text = "Those that you may see appear here as soon as somebody deploys them.";
    return (
      <Card>
        <Empty icon="stacks" title="No applications yet" text={text} />
      </Card>
    );
  }
  return (
    <Card title="Deploy your first application">
      <ol class="first-steps">
        <li>
          <b>Describe it in a Compose file.</b> With <code>x-routes</code>, it gets a public address
          and a certificate. Point that name at your servers in DNS.
          <pre>{EXAMPLE}</pre>
        </li>
        <li>
          <b>Deploy the file</b> from its folder. This also builds the images that it asks for.
          <Command line="shoal stack deploy -c compose.yaml shop" />
          {canWrite(ANY_DEPLOYER) && (
            <p class="row">
              If nothing has to be built, you can paste the file here:
              <a class="button primary" href={href("new-stack")}>
                New stack
              </a>
            </p>
          )}
        </li>
      </ol>
    </Card>
  );
}

const EXAMPLE = `services:
  web:
    image: nginx
    x-routes: [shop.example.com:80]`;
