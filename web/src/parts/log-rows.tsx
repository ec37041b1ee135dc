// The lines of a log: their times, their sources, their colours, and what a search has found in them.

import { type Piece, pieces } from "../ansi";
import { literally } from "../api/logs";
import { clock, day } from "../format";
import type { Numbered } from "../state/log";

/** The most places that are marked in one piece of a line. */
const MARKS_MAX = 20;

/** A replica keeps its colour from visit to visit. The hues stay clear of those that mean state. */
const hue = (name: string) =>
  190 + ([...name].reduce((sum, it) => sum + 47 * it.charCodeAt(0), 0) % 150);

/** A row for each line. A date stands above the first line of each day, unless all are of today. */
export function logRows(lines: Numbered[], search: string) {
  const pattern = search ? new RegExp(`(${literally(search)})`, "i") : undefined;
  const width = Math.max(0, ...lines.map((it) => it.source?.length ?? 0));
  let lastDate = new Date().toDateString();
  return lines.flatMap((line) => {
    const date = new Date(line.time).toDateString();
    const heading = date !== lastDate && <p key={date}>{day(line.time)}</p>;
    lastDate = date;
    return heading ? [heading, row(line, width, pattern)] : row(line, width, pattern);
  });
}

const row = (
  { key, time, source, node, text, kind }: Numbered,
  width: number,
  pattern?: RegExp,
) => (
  <div key={key} class={kind === "crash" ? "crash bad" : kind}>
    <time title={time}>{clock(time)}</time>
    {source && (
      <b title={node} style={{ "--hue": hue(source), "--width": `${width}ch` }}>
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
