// A live log. It keeps a bounded number of lines, and draws only the last of them, so a flood costs
// little more than a trickle.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { literally, type LogLine, type LogSource, taskLogs } from "../api/logs";
import type { Task } from "../api/docker";
import { clock, counted, printable } from "../format";
import { cluster } from "../state/cluster";
import { type Loading, useSettled } from "../state/load";
import { taskName } from "../state/objects";
import { throttled } from "../state/observable";
import { Card, Empty, Partial, Search, Skeleton, Unread } from "../ui/layout";

const KEPT_LINES_MAX = 10_000;
const PAGE_LINES = 200;
const DRAW_GAP_MS = 200;

type Numbered = LogLine & { key: number | string };
const byTime = (a: LogLine, b: LogLine) => (a.time < b.time ? -1 : +(a.time > b.time));

function useLines(key: string, source: LogSource, search: string) {
  const [shown, setShown] = useState<Loading<Numbered[]> & { silent?: string[] }>({});
  useEffect(() => {
    let lines: Numbered[] = [];
    let [count, stopped] = [0, false];
    const silent = new Set<string>();
    const trim = () => (lines = lines.sort(byTime).slice(-KEPT_LINES_MAX));
    const draw = throttled(DRAW_GAP_MS, () => {
      if (!stopped) setShown({ data: [...trim()], silent: [...silent] });
    });
    const stop = source(search, {
      open() {
        lines = [];
        silent.clear();
        setTimeout(draw, DRAW_GAP_MS);
      },
      line(line) {
        // A hidden tab gets messages, but hardly any timers.
        if (lines.push({ ...line, key: count++ }) > 2 * KEPT_LINES_MAX) trim();
        silent.delete(line.node ?? "");
        draw();
      },
      silent(node) {
        silent.add(node);
        draw();
      },
      broken: (error) => setShown((old) => ({ ...old, error })),
    });
    return () => {
      stopped = true;
      stop();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- `source` is a new function in each render, and `key` stands for it.
  }, [key, search]);
  return shown;
}

/** The logs of a stack, a service or a task, with a line for each end of one of its containers. */
export function TaskLogs(props: {
  of: "stacks" | "services" | "tasks";
  name: string;
  tasks: Task[];
}) {
  const { of, name, tasks } = props;
  // How many lines each container may send depends on how many there are.
  if (!cluster.value.loaded.tasks) return <Skeleton />;
  const tail = Math.min(1000, Math.ceil(KEPT_LINES_MAX / 2 / (tasks.length || 1)));
  const exits = tasks.flatMap((task) =>
    task.Shoal.Exits.map((exit): Numbered => {
      const text = printable(exit.Reason || `exited with ${exit.ExitCode}`);
      return { key: task.ID + exit.At, time: exit.At, source: taskName(task), text, kind: "exit" };
    }),
  );
  return <Logs id={name} source={taskLogs(`/${of}/{name}/logs`, name, tail)} exits={exits} />;
}

/** The stream begins again when `id` changes. */
export function Logs(props: { id: string; source: LogSource; exits?: Numbered[] }) {
  const [typed, setTyped] = useState("");
  const search = useSettled(typed);
  const { data, error, silent = [] } = useLines(props.id, props.source, search);
  /** While the user reads, the lines stand still. */
  const [paused, setPaused] = useState<{ lines: Numbered[]; limit: number }>();
  useEffect(() => setPaused(undefined), [search]);

  const exits = search ? [] : (props.exits ?? []);
  const lines = paused?.lines ?? [...(data ?? []), ...exits].sort(byTime);
  const limit = paused?.limit ?? PAGE_LINES;
  const box = useRef<HTMLDivElement>(null);
  const fromEnd = useRef(0);
  useLayoutEffect(() => {
    const element = box.current!;
    element.scrollTop = element.scrollHeight - (paused ? fromEnd.current : 0);
    // eslint-disable-next-line react-hooks/exhaustive-deps -- A paused log scrolls only when it shows older lines.
  }, [paused ? limit : lines]);
  const scrolled = () => {
    const { scrollHeight, scrollTop, clientHeight } = box.current!;
    fromEnd.current = scrollHeight - scrollTop;
    if (!paused && fromEnd.current > clientHeight + 40) setPaused({ lines, limit });
  };
  const toggle = () => {
    scrolled();
    setPaused(paused ? undefined : { lines, limit });
  };
  return (
    <Card>
      <div class="toolbar">
        <Search label="Search the log" value={typed} onInput={setTyped} />
        <span class="muted wide">{counted(lines.length, "line")}</span>
        <button class={paused && "primary"} onClick={toggle}>
          {paused ? "Follow" : "Pause"}
        </button>
      </div>
      <Unread error={error} />
      <Partial nodes={silent} />
      <div class="log" ref={box} role="group" aria-label="Log" tabIndex={0} onScroll={scrolled}>
        {lines.length > limit && (
          <button class="more" onClick={() => setPaused({ lines, limit: limit + 2 * PAGE_LINES })}>
            Show earlier lines
          </button>
        )}
        {lines.slice(-limit).map((line) => row(line, search))}
        {data && !lines.length && (
          <Empty icon="events" title={search ? "No line matches" : "No output yet"} />
        )}
      </div>
    </Card>
  );
}

/** A replica keeps its colour from visit to visit. */
const hue = (name: string) =>
  190 + ([...name].reduce((sum, it) => sum + 47 * it.charCodeAt(0), 0) % 150);

function row({ key, time, source, node, text, kind }: Numbered, search: string) {
  const pieces = search ? text.split(new RegExp(`(${literally(search)})`, "i"), 41) : [];
  const marked = pieces.map((it, index) => (index % 2 ? <mark>{it}</mark> : it));
  return (
    <div key={key} class={kind}>
      <time title={time}>{clock(time)}</time>
      {source && (
        <b title={node} style={{ "--hue": hue(source) }}>
          {source}
        </b>
      )}
      <span>
        {marked}
        {text.slice(pieces.join("").length)}
      </span>
    </div>
  );
}
