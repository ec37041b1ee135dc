// The failed and very slow requests of the last week, by path and with their reasons.

import { useState } from "preact/hooks";
import { hasRole, v1, type V1 } from "../api/client";
import { clock, counted, day, printable, sentence } from "../format";
import type { Range } from "../range";
import { href } from "../state/address";
import { groupBy } from "../state/cluster";
import { useLoad, useSettled } from "../state/load";
import { addressOf, outcomeOf, searchQuery, unreachableNames } from "../state/requests";
import { Card, Empty, Incomplete, Loaded, Note, Search, ShowMore } from "../ui/layout";
import { RangeChoice } from "../ui/range";
import { Prose, When } from "../ui/text";

type Group = V1["RequestGroup"];

const FIRST_GROUPS = 30;
/** Each question makes every ingress node read its records. */
const EVERY_MS = 20_000;

const SPANS: [string, string][] = [
  ["", "Last 7 days"],
  ["24h", "Last 24 hours"],
  ["1h", "Last hour"],
  ["15m", "Last 15 minutes"],
];

export function FailedRequests(of: { stack?: string; service?: string }) {
  const seesPaths = of.service && !of.stack ? hasRole("admin") : hasRole("deployer", of.stack);
  const [typed, setTyped] = useState("");
  const [range, setRange] = useState<Range>({});
  const search = useSettled(typed.trim());
  const { path, ...sought } = searchQuery(search);
  const query = { ...of, ...range, ...sought, path: seesPaths ? path : undefined };
  const load = (signal: AbortSignal) => v1("get", "/requests", { query, signal });
  const answer = useLoad(JSON.stringify(query), load, { everyMs: EVERY_MS, noRetry: true });
  return (
    <Card title="Failed and slow requests">
      <div class="toolbar filters">
        <Search
          label={`Request id, ${seesPaths ? "/path" : "host"} or status`}
          value={typed}
          onInput={setTyped}
        />
        <RangeChoice spans={SPANS} value={range} onChange={setRange} />
      </div>
      <Loaded from={answer}>
        {(it) => (
          <>
            <Incomplete nodes={unreachableNames(it)} />
            <Groups groups={it.Groups} isSought={!!search} />
            {it.LeftOut > 0 && (
              <Note tone="idle">
                No details were kept for {counted(it.LeftOut, "more request")}.
              </Note>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

export const NoRequest = ({ isSought }: { isSought: boolean }) => (
  <Empty
    icon="requests"
    title={isSought ? "No matching request" : "No failed or slow requests in this time range"}
    text="Only the requests to a route that failed or were very slow are kept, for up to a week."
  />
);

/** Most answers of 4xx go to scanners, and must not bury the rest. */
function Groups({ groups, isSought }: { groups: Group[]; isSought: boolean }) {
  const [wantsAll, setWantsAll] = useState(false);
  const isFolded = (it: Group) => it.Kind === "refused" && !isSought && !wantsAll;
  const folded = groups.filter(isFolded).reduce((sum, it) => sum + it.Count, 0);
  if (!groups.length) return <NoRequest isSought={isSought} />;
  return (
    <>
      <Paths groups={groups.filter((it) => !isFolded(it))} />
      {folded > 0 && (
        <button class="more" onClick={() => setWantsAll(true)}>
          Show {counted(folded, "refused request")} (4xx)
        </button>
      )}
    </>
  );
}

function Paths({ groups }: { groups: Group[] }) {
  const [limit, setLimit] = useState(FIRST_GROUPS);
  const paths = groupBy(groups.slice(0, limit), (it) => `${it.Method} ${addressOf(it)}`);
  return (
    <>
      <ul class="failed-requests">
        {Array.from(paths, ([path, own]) => (
          <li key={path}>
            <h3>
              {printable(path)}
              {!own[0]?.Path && <span class="muted"> (paths are hidden)</span>}
            </h3>
            {own.map((it) => (
              <Reason key={`${it.Route} ${it.Service} ${it.Status} ${it.Reason}`} group={it} />
            ))}
          </li>
        ))}
      </ul>
      <ShowMore total={groups.length} limit={limit} onMore={setLimit} />
    </>
  );
}

function Reason({ group }: { group: Group }) {
  const { Reason, Count, Service, First, Requests } = group;
  const [newest, ...earlier] = Requests;
  if (!newest) return null;
  return (
    <div>
      <div>
        <p>
          <b>{outcomeOf(group)}</b> · <Prose text={sentence(Reason)} />
        </p>
        <p class="muted">
          {counted(Count, "request")} to {Service}
          {Count > 1 && ` since ${day(First)}, ${clock(First)}`} · {Count > 1 && "the last "}
          <When time={newest.Time} />
          {!!newest.Release && `, with version ${newest.Release}`}
        </p>
        {earlier.length > 0 && (
          <details class="muted">
            <summary>Earlier requests</summary>
            {earlier.map(({ ID, Time, Path }) => (
              <p key={ID}>
                <a class="inline" href={href("requests", ID)}>
                  {day(Time)}, {clock(Time)}
                </a>{" "}
                {printable(Path ?? "")}
              </p>
            ))}
          </details>
        )}
      </div>
      <a class="button" href={href("requests", newest.ID)}>
        {newest.Log ? "Read the log" : "Details"}
      </a>
    </div>
  );
}
