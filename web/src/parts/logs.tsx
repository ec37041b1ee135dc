// A log with its filters. It draws only its last lines, so a flood costs little more than a
// trickle.

import type { ComponentChildren as Children } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Task } from "../api/docker";
import { type LogFilter, type LogSource, taskLogs } from "../api/logs";
import { counted, naturally } from "../format";
import { isReversed, isWithin, type Range } from "../range";
import { cluster } from "../state/cluster";
import { type Loading, useSettled } from "../state/load";
import { byTime, KEPT_LINES_MAX, type Numbered, readFile, useLines } from "../state/log";
import { servicesOf, taskName } from "../state/objects";
import { Card, Empty, Failure, Incomplete, Note, Search, Skeleton, Unread } from "../ui/layout";
import { RangeChoice } from "../ui/range";
import { logRows } from "./log-rows";

const PAGE_LINES = 200;
const TAIL_LINES_MAX = 1000;

const SPANS: [string, string][] = [
  ["", "Any time"],
  ["15m", "Last 15 minutes"],
  ["1h", "Last hour"],
  ["6h", "Last 6 hours"],
  ["24h", "Last 24 hours"],
];

export const exitsOf = (task: Task) =>
  task.Shoal.Exits.map(({ At, ExitCode, Reason }): Numbered => ({
    key: task.ID + At,
    time: At,
    source: taskName(task),
    text: Reason || `exited with code ${ExitCode}`,
    kind: ExitCode ? "crash" : "exit",
  }));

interface TaskLogsProps {
  of: "stacks" | "services" | "tasks";
  name: string;
  tasks: Task[];
  /** Shows only this time, in place of the choice of a range. */
  range?: Range;
}

/** The logs of a stack, a service or a task, with a line for each end of one of its containers. */
export function TaskLogs({ of, name, range, ...props }: TaskLogsProps) {
  const [chosen, setChosen] = useState("");
  const { service: all, loaded } = cluster.value;
  // How many lines each container may send depends on how many there are.
  if (!loaded.tasks) return <Skeleton />;
  const services = of === "stacks" ? servicesOf(name) : [];
  const only = services.find((it) => it.Spec.Name === chosen);
  const tasks = props.tasks.filter((task) => !only || task.ServiceID === only.ID);
  const task = of === "tasks" && tasks[0];
  const names = services.map((it) => it.Spec.Name).sort(naturally);
  return (
    <Logs
      id={only?.ID ?? name}
      name={task ? taskName(task) : ((only ?? all.get(name))?.Spec.Name ?? name)}
      source={only ? taskLogs("services", only.ID) : taskLogs(of, name)}
      tail={Math.min(TAIL_LINES_MAX, Math.ceil(KEPT_LINES_MAX / 2 / (tasks.length || 1)))}
      exits={tasks.flatMap(exitsOf)}
      range={range}
    >
      {names.length > 1 && (
        <select
          aria-label="Service"
          value={only ? chosen : ""}
          onChange={(event) => setChosen(event.currentTarget.value)}
        >
          <option value="">All services</option>
          {names.map((it) => (
            <option key={it}>{it}</option>
          ))}
        </select>
      )}
    </Logs>
  );
}

interface LogsProps {
  /** The stream begins again when this changes. */
  id: string;
  /** The beginning of a downloaded file's name. */
  name: string;
  source: LogSource;
  /** How many past lines are asked of each container. */
  tail?: number;
  exits?: Numbered[];
  range?: Range;
  /** Further filters. */
  children?: Children;
}

export function Logs({ id, name, source, tail = TAIL_LINES_MAX, ...props }: LogsProps) {
  const [typed, setTyped] = useState("");
  const [chosen, setChosen] = useState<Range>({});
  const range = props.range ?? chosen;
  const filter = { ...range, search: useSettled(typed) };
  const { search, since, until } = filter;
  const { data, error, unreachable = [], isCut } = useLines(id, source, filter, tail);
  const exits = (props.exits ?? []).filter((it) => data && !search && isWithin(range, it.time));
  const probes = useProbeFilter(data ?? [], search);
  const question = [id, search, since, until, probes.areWanted].join();
  const view = useView([...probes.kept, ...exits].sort(byTime), question);
  const { lines, limit, isPaused } = view;
  const download = useDownload(name, source, filter);
  return (
    <Card>
      <div class="toolbar filters">
        <Search label="Search the log" value={typed} onInput={setTyped} />
        {props.children}
        {!props.range && <RangeChoice spans={SPANS} value={chosen} onChange={setChosen} />}
        {probes.checkbox}
        <div class="row last">
          <span class="muted wide">{counted(lines.length, "line")}</span>
          {download.button}
          {!until && (
            <button class={isPaused ? "primary" : undefined} onClick={view.toggle}>
              {isPaused ? "Follow" : "Pause"}
            </button>
          )}
        </div>
      </div>
      {download.outcome}
      <Unread error={error} />
      <Incomplete nodes={unreachable} />
      <div class="log" role="group" aria-label="Log" tabIndex={0} {...view.box}>
        {lines.length > limit ? (
          <button class="more" onClick={view.showEarlier}>
            Show earlier lines
          </button>
        ) : (
          isCut && <p>There may be earlier lines. Choose a shorter range, or download this one.</p>
        )}
        {logRows(lines, limit, search)}
        {!data && !error && <Skeleton />}
        {data && lines.every((it) => it.kind === "mark") && <Nothing {...filter} />}
      </div>
    </Card>
  );
}

/** Shoal's own probes can fill an access log. They are recognised by their user agent. */
function useProbeFilter(lines: Numbered[], search: string) {
  const [areWanted, setWanted] = useState(false);
  const others = lines.filter((it) => !it.text.includes("shoal-probe"));
  // A search shows all that it finds, and a log that has only probes must not look empty.
  const applies = !search && others.length > 0 && others.length < lines.length;
  const checkbox = applies && (
    <label class="row">
      <input type="checkbox" checked={areWanted} onChange={() => setWanted(!areWanted)} />
      Show health checks
    </label>
  );
  return { kept: applies && !areWanted ? others : lines, areWanted, checkbox };
}

function Nothing({ search, since, until }: LogFilter) {
  if (isReversed({ since, until })) return <Empty icon="events" title="“To” is before “From”" />;
  if (search) return <Empty icon="search" title="No line matches" />;
  if (!since && !until) return <Empty icon="events" title="No output yet" />;
  const text = "The log of a task that was removed is kept for up to a week.";
  return <Empty icon="events" title="No output in this time range" text={text} />;
}

/**
 * Keeps the box at its mark, or else at its newest line. While the user reads, the lines stand
 * still until `question` changes.
 */
function useView(newest: Numbered[], question: string) {
  const [paused, setPaused] = useState<{ lines: Numbered[]; limit: number }>();
  useEffect(() => setPaused(undefined), [question]);
  const mark = newest.findIndex((it) => it.kind === "mark");
  const afterMark = mark < 0 ? 0 : newest.length - mark;
  const { lines, limit } = paused ?? { lines: newest, limit: PAGE_LINES + afterMark };
  const ref = useRef<HTMLDivElement>(null);
  const fromEnd = useRef(0);
  useLayoutEffect(() => {
    const element = ref.current!;
    element.scrollTop = element.scrollHeight - (paused ? fromEnd.current : 0);
    const marked = !paused && element.querySelector(".mark")?.getBoundingClientRect();
    if (marked) {
      const { top, height } = element.getBoundingClientRect();
      element.scrollTop += marked.top - top - height / 3;
    }
    // eslint-disable-next-line react-hooks/exhaustive-deps -- A paused log scrolls only when it shows older lines.
  }, [paused ? limit : lines]);
  const onScroll = () => {
    const { scrollHeight, scrollTop, clientHeight } = ref.current!;
    fromEnd.current = scrollHeight - scrollTop;
    if (!paused && fromEnd.current > clientHeight + 40) setPaused({ lines, limit });
  };
  const toggle = () => {
    onScroll();
    setPaused(paused ? undefined : { lines, limit });
  };
  const showEarlier = () => {
    onScroll();
    setPaused({ lines, limit: limit + 2 * PAGE_LINES });
  };
  return { lines, limit, isPaused: !!paused, box: { ref, onScroll }, toggle, showEarlier };
}

/** A button that saves all lines that pass `filter`, and a note of what the file lacks. */
function useDownload(name: string, source: LogSource, filter: LogFilter) {
  const [last, setLast] = useState<Loading<string[]> & { isBusy?: boolean }>({});
  const save = async () => {
    setLast({ isBusy: true });
    const { lines, gaps } = await readFile(source, filter);
    const href = URL.createObjectURL(new Blob(lines, { type: "text/plain" }));
    const download = `${name}-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}Z.log`;
    Object.assign(document.createElement("a"), { href, download }).click();
    URL.revokeObjectURL(href);
    setLast({ data: gaps });
  };
  const onClick = () => void save().catch((error: Error) => setLast({ error }));
  const { data: gaps = [], error, isBusy } = last;
  return {
    button: (
      <button disabled={isBusy} onClick={onClick}>
        Download
      </button>
    ),
    outcome: error ? (
      <Failure error={error} />
    ) : (
      gaps.length > 0 && <Note tone="warn">The download is incomplete. {gaps.join(" ")}</Note>
    ),
  };
}
