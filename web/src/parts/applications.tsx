// The applications on the overview.

import { useState } from "preact/hooks";
import { ANY_DEPLOYER, canWrite, may } from "../api/client";
import { naturally, number } from "../format";
import { href } from "../state/address";
import { type Application, useApplications } from "../state/applications";
import { membersOf } from "../state/conditions";
import { urgency } from "../state/objects";
import { isStale, reported } from "../state/status";
import { Card, Empty, Search, ShowMore, Skeleton, Unread } from "../ui/layout";
import { Command } from "../ui/text";
import { ApplicationCard } from "./application-card";

const FIRST_CARDS = 12;

export function Applications(props: ReturnType<typeof useApplications>) {
  const { all, traffic, error } = props;
  const [text, setText] = useState("");
  const [limit, setLimit] = useState(FIRST_CARDS);
  if (!all) return <Skeleton />;
  if (!all.length) return <FirstSteps />;
  const cards = all.filter(({ app }) => matches(app, text.trim().toLowerCase()));
  // Trouble comes first and previews last. A deployment does not make a card jump.
  const rank = ({ app, state }: (typeof cards)[number]) =>
    Math.min(urgency(state), 2) * 2 + +!!app.summary?.ExpiresAt;
  // Among those in trouble, the daemon's order puts production before staging.
  const places = new Map(reported.flatMap(membersOf).map((it, place) => [it, place]));
  const place = ({ problems: [first] }: Application) =>
    (first && places.get(first.effects[0] ?? first.cause)) ?? 0;
  cards.sort(
    (a, b) => rank(a) - rank(b) || place(a.app) - place(b.app) || naturally(a.app.name, b.app.name),
  );
  return (
    <section class="flow" aria-label="Applications">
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
      <ShowMore total={cards.length} limit={limit} onMore={setLimit} />
    </section>
  );
}

const matches = ({ name, routes }: Application, text: string) =>
  [name, ...routes.map((it) => it.Name)].some((it) => it.toLowerCase().includes(text));

/** What a cluster without applications shows in their place. */
function FirstSteps() {
  if (!may(ANY_DEPLOYER)) {
    const text = "Applications that you have access to appear here once they are deployed.";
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
          <b>Deploy the file</b> from its directory. This also builds any images that it defines.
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
