// Reads a log for the screen, or into a file. Both keep a bounded part of it.

import { useEffect, useState } from "preact/hooks";
import { uncoloured } from "../ansi";
import type { LogFilter, LogLine, LogSource } from "../api/logs";
import { throttled } from "../observable";
import type { Loading } from "./load";

export const KEPT_LINES_MAX = 10_000;
const DRAW_GAP_MS = 200;
const FILE_CHARS_MAX = 20_000_000;

export type Numbered = LogLine & { key: number | string };

export const byTime = (a: LogLine, b: LogLine) => (a.time < b.time ? -1 : +(a.time > b.time));

interface Shown extends Loading<Numbered[]> {
  /** The nodes whose lines are missing. */
  unreachable?: string[];
  /** The range may have earlier lines than these. */
  isCut?: boolean;
}

/** The last `tail` lines of each container, and the new ones unless the range has an end. */
export function useLines(key: string, source: LogSource, filter: LogFilter, tail: number) {
  const [shown, setShown] = useState<Shown>({});
  useEffect(() => {
    const follow = !filter.until;
    let lines: Numbered[] = [];
    let [count, stopped] = [0, false];
    const unreachable = new Set<string>();
    const counts = new Map<string | undefined, number>();
    const trim = () => (lines = lines.sort(byTime).slice(-KEPT_LINES_MAX));
    const draw = throttled(DRAW_GAP_MS, () => {
      const isCut = count > KEPT_LINES_MAX || [...counts.values()].some((it) => it >= tail);
      if (!stopped) setShown({ data: [...trim()], unreachable: [...unreachable], isCut });
    });
    setShown({});
    const stop = source(
      { ...filter, tail, follow },
      {
        open() {
          [lines, count] = [[], 0];
          unreachable.clear();
          counts.clear();
          if (follow) setTimeout(draw, DRAW_GAP_MS);
        },
        line(line) {
          // A hidden tab gets messages, but hardly any timers.
          if (lines.push({ ...line, key: count++ }) > 2 * KEPT_LINES_MAX) trim();
          counts.set(line.source, (counts.get(line.source) ?? 0) + 1);
          unreachable.delete(line.node ?? "");
          draw();
        },
        unreachable(node) {
          unreachable.add(node);
          draw();
        },
        broken: (error) => setShown((old) => ({ ...old, error })),
        done: draw,
      },
    );
    return () => {
      stopped = true;
      stop();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- `key` stands for `source`, and another `tail` is no reason to begin again.
  }, [key, filter.search, filter.since, filter.until]);
  return shown;
}

/** The text of a file, and in whole sentences what it lacks. The file ends with those too. */
export interface LogFile {
  lines: string[];
  gaps: string[];
}

/** Reads all lines that pass `filter`, oldest first, until the file is full. */
export function readFile(source: LogSource, filter: LogFilter, charsMax = FILE_CHARS_MAX) {
  return new Promise<LogFile>((resolve, reject) => {
    const [lines, gaps] = [[] as string[], new Set<string>()];
    let chars = 0;
    const done = () =>
      resolve({ lines: [...lines, ...[...gaps].map((gap) => `# ${gap}\n`)], gaps: [...gaps] });
    const stop = source(
      { ...filter, follow: false },
      {
        line({ time, source, text }) {
          if (chars > charsMax) return;
          const line = `${time} ${source ? `${source} | ` : ""}${uncoloured(text)}\n`;
          if ((chars += line.length) <= charsMax) return void lines.push(line);
          const when = new Date(time).toLocaleString();
          gaps.add(
            `The file reached its size limit, and ends at ${when}. Download the rest as a later range.`,
          );
          stop();
          done();
        },
        unreachable: (node) =>
          gaps.add(`The lines of node ${node} are missing, because it did not respond.`),
        broken: reject,
        done,
      },
    );
  });
}
