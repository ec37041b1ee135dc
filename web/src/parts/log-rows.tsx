// The lines of a log: their times, their sources, their colours, and what a search has found in
// them.

import { type Piece, pieces } from "../ansi";
import { literally } from "../api/logs";
import { clock, day, naturally } from "../format";
import type { Numbered } from "../state/log";

/** The most places that are marked in one piece of a line. */
const MARKS_MAX = 20;

/** Neighbours in the order of names get hues that are far apart, and none that means a state. */
function huesOf(lines: Numbered[]) {
  const names = [...new Set(lines.flatMap((it) => it.source ?? []))].sort(naturally);
  return new Map(names.map((name, index) => [name, 195 + ((62 * index) % 150)]));
}

/**
 * A row for each of the last `limit` lines. A date stands above the first line of each day, unless
 * all are of today.
 */
export function logRows(all: Numbered[], limit: number, search: string) {
  const [lines, hues] = [all.slice(-limit), huesOf(all)];
  const pattern = search ? new RegExp(`(${literally(search)})`, "i") : undefined;
  const width = Math.max(0, ...lines.map((it) => it.source?.length ?? 0));
  let lastDate = new Date().toDateString();
  return lines.flatMap((line) => {
    const date = new Date(line.time).toDateString();
    const heading = date !== lastDate && <p key={date}>{day(line.time)}</p>;
    lastDate = date;
    const style = { "--hue": hues.get(line.source ?? ""), "--width": `${width}ch` };
    return heading ? [heading, row(line, style, pattern)] : row(line, style, pattern);
  });
}

const row = (
  { key, time, source, node, text, kind }: Numbered,
  style: Record<string, string | number | undefined>,
  pattern?: RegExp,
) => (
  <div key={key} class={kind === "crash" ? "crash bad" : kind}>
    <time title={time}>{clock(time)}</time>
    {source && (
      <b title={node} style={style}>
        {source}
      </b>
    )}
    <span>{pieces(text).map((piece) => styled(piece, pattern))}</span>
  </div>
);

function styled({ text, classes }: Piece, pattern?: RegExp) {
  const parts = pattern ? text.split(pattern, 2 * MARKS_MAX + 1) : [];
  const marked = parts.map((it, index) => (index % 2 ? <mark>{it}</mark> : it));
  const content = [...marked, text.slice(parts.join("").length)];
  return classes ? <span class={classes}>{content}</span> : content;
}
