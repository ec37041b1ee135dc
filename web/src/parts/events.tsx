// What has happened in the last day, and who did it.

import { useEffect, useState } from "preact/hooks";
import { hasRole, type V1 } from "../api/client";
import { follow } from "../api/stream";
import { imageName, printable, shortId } from "../format";
import { cluster } from "../state/cluster";
import type { Loading } from "../state/load";
import { throttled } from "../state/observable";
import { inCluster } from "../state/status";
import { Card, Choice, Loaded, Partial } from "../ui/layout";
import { Table } from "../ui/table";
import { When } from "../ui/text";
import { Link } from "./links";

const EVENTS_MAX = 1000;

const TYPES = {
  Changes: ["stack", "service", "node", "secret", "config", "condition"],
  Tasks: ["task"],
  Containers: ["container"],
  All: [],
};

type Event = V1["Event"];
type About = { service?: string; stack?: string; node?: string };

function useEvents(about: About, type: string[]) {
  const [shown, setShown] = useState<Loading<Event[]> & { silent?: string[] }>({});
  useEffect(() => {
    let events: Event[] = [];
    let [synced, stopped] = [false, false];
    const silent = new Set<string>();
    const show = throttled(250, () => {
      events = events.slice(-EVENTS_MAX);
      if (synced && !stopped) setShown({ data: events.toReversed(), silent: [...silent] });
    });
    const filters = type.length ? JSON.stringify({ type }) : undefined;
    const query = { ...about, filters, since: "24h", tail: EVENTS_MAX, follow: true };
    setShown({});
    const stop = follow("/events", () => ({ query }), {
      open() {
        [events, synced] = [[], false];
        silent.clear();
      },
      line(line) {
        if (line.Type === "event") {
          events.push(line.Value);
          if (synced && line.Value.Scope === "local") silent.delete(line.Value.Node ?? "");
        } else if (line.Type === "silent") silent.add(line.Value.Node);
        else synced = true;
        show();
      },
      broken: (error) => setShown((old) => ({ ...old, error })),
    });
    return () => {
      stopped = true;
      stop();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- `about` is a new object in each render, so its text is compared.
  }, [JSON.stringify(about), type]);
  return shown;
}

const nameOf = ({ Type, Node, Attributes, ID }: Event) =>
  (Type === "node" && Node) || (Attributes.name ?? shortId(ID));

function object(event: Event) {
  const { service, task, node } = cluster.value;
  const [to, exists] = service.has(event.ID)
    ? ["services", nameOf(event)]
    : [`${event.Type}s`, (task.has(event.ID) || node.has(event.ID)) && event.ID];
  return (
    <>
      <span class="muted">{event.Type} </span>
      {exists ? <Link to={to} name={exists} text={nameOf(event)} /> : printable(nameOf(event))}
    </>
  );
}

/** The attributes `x.old` and `x.new` become `x 1 → 2`. */
function details({ Attributes: all }: Event): string {
  const changed = Object.keys(all).flatMap((key) => /^(.*)\.new$/.exec(key)?.[1] ?? []);
  const changes = changed.map((key) => {
    const values = [all[`${key}.old`], all[`${key}.new`]].flatMap((it) => it || []);
    return `${key.replace("updatestate", "rollout")} ${values.map(imageName).join(" → ")}`;
  });
  const plain = ["version", "exitCode", "signal"].map((key) => all[key] && `${key} ${all[key]}`);
  return printable([...changes, ...plain, all.kind, all.reason].filter(Boolean).join(", "));
}

const what = (event: Event) => (
  <>
    <b>{printable(event.Action)}</b> {details(event)}
    {event.Author && <p class="muted narrow">{event.Author}</p>}
  </>
);

export function Events({ about = {} }: { about?: About }) {
  const [kind, setKind] = useState<keyof typeof TYPES>(inCluster() ? "Changes" : "All");
  const events = useEvents(about, TYPES[kind]);
  // Only admins get the events of containers.
  const kinds = (Object.keys(TYPES) as (keyof typeof TYPES)[]).filter(
    (name) => name !== "Containers" || hasRole("admin"),
  );
  const aside = <Choice label="Kind of events" options={kinds} value={kind} onChange={setKind} />;
  return (
    <Card title="The last 24 hours" aside={inCluster() && aside}>
      <Partial nodes={events.silent ?? []} />
      <Loaded from={events}>
        {(rows) => (
          <Table
            rows={rows}
            keyOf={(it) => `${it.Time} ${it.ID} ${it.Action}`}
            filter="Filter events"
            empty={{ icon: "events", title: "Nothing has happened" }}
            columns={[
              { title: "When", cell: (it) => <When time={it.Time} /> },
              { title: "Object", value: (it) => `${it.Type} ${nameOf(it)}`, cell: object },
              { title: "What", value: (it) => `${it.Action} ${details(it)}`, cell: what },
              { title: "Who", class: "wide", value: (it) => it.Author ?? "" },
              inCluster() && { title: "Node", class: "wide", value: (it) => it.Node ?? "" },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
