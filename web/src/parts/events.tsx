// What has happened, and who did it. The daemon writes the sentences.

import { useState } from "preact/hooks";
import type { V1 } from "../api/client";
import { clock, day, number, printable } from "../format";
import type { Range } from "../range";
import { href } from "../state/address";
import { cluster, groupBy } from "../state/cluster";
import { useJournal } from "../state/journal";
import { serviceNamed, servicesOf } from "../state/objects";
import { inCluster } from "../state/status";
import { Icon } from "../ui/icon";
import { Card, Choice, Empty, Incomplete, Loaded, Search } from "../ui/layout";
import { RangeChoice } from "../ui/range";

const EVENTS_MAX = 1000;
const PAGE_EVENTS = 100;

const SPANS: [string, string][] = [
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["168h", "Last 7 days"],
  ["720h", "Last 30 days"],
];
const AMOUNTS = ["Important", "All"] as const;
const TONES = { neutral: "idle", good: "ok", warning: "warn", bad: "bad" } as const;
/** The colour and the icon of an event, in words. */
const TONE_WORDS = { neutral: "", good: "Good news: ", warning: "Warning: ", bad: "Problem: " };

type Event = V1["Event"];
type About = { service?: string; stack?: string; node?: string };

/** The names in an event that have a page now, with their addresses. */
function linksOf({ Type, ID, Attributes, Node, NodeID }: Event) {
  const { task, node, volume } = cluster.value;
  const { name = "", "com.docker.swarm.service.name": owner } = Attributes;
  // The id of a condition ends with that of its subject.
  const id = ID.slice(ID.indexOf("/") + 1);
  const links = new Map<string, string>();
  if (Node && NodeID && node.has(NodeID)) links.set(Node, href("nodes", NodeID));
  if (Type === "stack" && servicesOf(name).length) {
    links.set(name, href("stacks", name));
  }
  for (const it of [Type === "service" && name, owner, Attributes.cause]) {
    if (!it || !serviceNamed(it)) continue;
    links.set(it, href("services", it));
    if (Type === "task") links.set(name, href("services", it));
  }
  if (task.has(id)) links.set(name, href("tasks", id));
  if (volume.has(id)) links.set(name, href("volumes", id));
  if (Type === "secret" || Type === "config") links.set(name, href("secrets"));
  return links;
}

/** The sentence, in which the first mention of each object leads to its page. */
function linked(event: Event) {
  const links = linksOf(event);
  const link = (word: string) => {
    const to = links.get(word);
    links.delete(word);
    return to ? <a href={to}>{word}</a> : word;
  };
  return printable(event.Text)
    .split("`")
    .map((part, index) =>
      index % 2 ? <code>{part}</code> : part.split(/([\w-]+(?:\.[\w-]+)*)/).map(link),
    );
}

const row = (event: Event) => (
  <li key={`${event.Time} ${event.ID} ${event.Action}`} class={TONES[event.Tone]}>
    <time title={new Date(event.Time).toString()}>{clock(event.Time)}</time>
    <Icon name={TONES[event.Tone]} />
    <p title={printable(`${event.Type} ${event.Action}`)}>
      <span class="unseen">{TONE_WORDS[event.Tone]}</span>
      {linked(event)}
    </p>
    {event.Author && <span class="muted author">by {printable(event.Author)}</span>}
  </li>
);

/** The events under their days, the newest first. */
function Timeline({ events, search }: { events: Event[]; search: string }) {
  const [limit, setLimit] = useState(PAGE_EVENTS);
  const wanted = search.toLowerCase();
  const found = events.filter((it) =>
    `${it.Text} ${it.Author ?? ""}`.toLowerCase().includes(wanted),
  );
  const days = groupBy(found.slice(0, limit), (it) => day(it.Time));
  return (
    <div class="timeline">
      {[...days].map(([date, all]) => (
        <div key={date}>
          <h2>{date}</h2>
          <ul>{all.map(row)}</ul>
        </div>
      ))}
      {!events.length && <Empty icon="events" title="No events in this time range" />}
      {events.length > 0 && !found.length && <Empty icon="search" title="Nothing matches" />}
      {found.length > limit ? (
        <button class="more" onClick={() => setLimit(2 * limit)}>
          Show earlier events
        </button>
      ) : (
        events.length >= EVENTS_MAX && (
          <p class="muted">
            Only the newest {number(EVENTS_MAX)} events were read. Choose a custom range to go
            further back.
          </p>
        )
      )}
    </div>
  );
}

export function Events({ about = {} }: { about?: About }) {
  // On a single engine, what happens to containers is all that there is to read.
  const [amount, setAmount] = useState<(typeof AMOUNTS)[number]>(inCluster() ? "Important" : "All");
  const [range, setRange] = useState<Range>({ since: "24h" });
  const [search, setSearch] = useState("");
  const important = amount === "Important" || undefined;
  const events = useJournal("/events", { ...about, ...range, important, tail: EVENTS_MAX });
  cluster.use();
  return (
    <Card>
      <div class="toolbar filters">
        <Search label="Filter events" value={search} onInput={setSearch} />
        <RangeChoice spans={SPANS} value={range} onChange={setRange} />
        <div class="row last">
          <Choice label="Which events" options={AMOUNTS} value={amount} onChange={setAmount} />
        </div>
      </div>
      <Incomplete nodes={events.unreachable ?? []} />
      <Loaded from={events}>{(all) => <Timeline events={all} search={search} />}</Loaded>
    </Card>
  );
}
