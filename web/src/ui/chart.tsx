// A chart of lines over time.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock } from "../format";
import { dark } from "../state/theme";

/** Red, amber and green are missing, because they mean states. These work on light and on dark. */
const COLOURS = ["#1b95bd", "#8b6fe0", "#d465a8", "#7a8ca3", "#4a6ee8", "#a88562"];
export const LINES_MAX = COLOURS.length;
const HEIGHT_PX = 150;
/** A limit that is further above the lines than this would press them flat, and is only named. */
const LIMIT_FACTOR_MAX = 20;

export interface Line {
  name: string;
  values: (number | null)[];
}

/** A moment, such as a release. It is drawn as a vertical line. */
export interface Mark {
  /** In seconds since 1970. */
  time: number;
  label: string;
}

interface Props {
  title: string;
  /** Stands beside the title, such as a sum. */
  summary?: ComponentChildren;
  /** In seconds since 1970. */
  times: number[];
  lines: Line[];
  format(value: number): string;
  /** The axis has steps that are round in units of 1024. */
  binary?: boolean;
  marks?: Mark[];
  /** Lines with these names have the same colours in all charts that are given this list. */
  palette?: string[];
  /** The value that no line can exceed. It is drawn as a horizontal line. */
  limit?: number;
}

function coloursOf({ lines, palette = [] }: Props) {
  const fits = palette.length <= LINES_MAX && lines.every((it) => palette.includes(it.name));
  return lines.map((line, index) => COLOURS[fits ? palette.indexOf(line.name) : index]);
}

export function Chart(props: Props) {
  const { title, summary, times, lines, format, marks = [], limit } = props;
  const latest = useRef(props);
  latest.current = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [pointed, setPointed] = useState<number | null | undefined>(null);
  const data: uPlot.AlignedData = [times, ...lines.map((line) => line.values)];
  const isDark = dark.use();
  const colours = coloursOf(props);
  const names = [...lines.map((line) => line.name), ...colours].join();

  useEffect(() => {
    const element = box.current!;
    const size = () => ({ width: element.clientWidth, height: HEIGHT_PX });
    const hooks = {
      setCursor: [(it: uPlot) => setPointed(it.cursor.idx)],
      draw: [(it: uPlot) => annotate(it, latest.current, getComputedStyle(element))],
    };
    const made = new uPlot({ ...size(), ...options(props, element), hooks }, data, element);
    const observer = new ResizeObserver(() => made.setSize(size()));
    observer.observe(element);
    plot.current = made;
    return () => {
      observer.disconnect();
      made.destroy();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- Only other colours, lines or limits need a new plot.
  }, [isDark, names, limit]);
  // The page renders with each change in the cluster, and the canvas need not.
  const content = JSON.stringify([data, marks]);
  // eslint-disable-next-line react-hooks/exhaustive-deps -- `data` is a new array in each render.
  useEffect(() => plot.current?.setData(data), [content]);
  const marked = marks.filter((it) => it.time >= (times[0] ?? 0)).map((it) => it.label);

  const shown = ({ values }: Line) =>
    pointed == null ? values.slice(-3).findLast((it) => it != null) : values[pointed];
  return (
    <figure class="chart">
      <figcaption>
        <h3>{title}</h3>
        <span class="muted">{pointed == null ? summary : clock(1000 * (times[pointed] ?? 0))}</span>
      </figcaption>
      <div ref={box} style={{ height: `${HEIGHT_PX}px` }} aria-hidden="true" />
      <ul>
        {lines.map((line, index) => {
          const value = shown(line);
          return (
            <li style={{ "--colour": colours[index] }}>
              {line.name} <b>{value == null ? "–" : format(value)}</b>
            </li>
          );
        })}
        {!!limit && (
          <li class="limit">
            Limit <b>{format(limit)}</b>
          </li>
        )}
      </ul>
      {marked.length > 0 && <p class="unseen">Marked: {marked.join(", ")}</p>}
    </figure>
  );
}

/** Draws the marks and the limit as dashed lines. */
function annotate(plot: uPlot, { marks = [], limit }: Props, style: CSSStyleDeclaration) {
  const { ctx: canvas, bbox } = plot;
  const [right, bottom, px] = [bbox.left + bbox.width, bbox.top + bbox.height, uPlot.pxRatio];
  canvas.save();
  canvas.strokeStyle = canvas.fillStyle = style.color;
  canvas.lineWidth = px;
  canvas.font = `${10 * px}px ${style.fontFamily}`;
  [canvas.textAlign, canvas.textBaseline] = ["center", "bottom"];
  canvas.setLineDash([3 * px, 3 * px]);
  canvas.beginPath();
  // Where labels would overlap, the newest one is written.
  let freeUpTo = Infinity;
  for (const { time, label } of marks.toSorted((a, b) => b.time - a.time)) {
    const x = Math.min(plot.valToPos(time, "x", true), right);
    if (x < bbox.left) break;
    canvas.moveTo(x, bbox.top);
    canvas.lineTo(x, bottom);
    const half = canvas.measureText(label).width / 2 + 2 * px;
    if (x + half > freeUpTo) continue;
    canvas.fillText(label, x, bbox.top - px);
    freeUpTo = x - half;
  }
  const y = limit ? plot.valToPos(limit, "y", true) : -1;
  if (y >= bbox.top) {
    canvas.moveTo(bbox.left, y);
    canvas.lineTo(right, y);
  }
  canvas.globalAlpha = 0.55;
  canvas.stroke();
  canvas.restore();
}

/** The values without a neighbour. No line would show them. */
const lonely = (values: ArrayLike<number | null | undefined> = []) =>
  Array.from(values, (_, index) => index).filter(
    (index) => values[index] != null && values[index - 1] == null && values[index + 1] == null,
  );

function options(props: Props, element: HTMLElement) {
  const { lines, format, binary, limit = 0 } = props;
  const top = (max: number) => Math.max(max, limit <= LIMIT_FACTOR_MAX * max ? limit : 0);
  const { color, borderColor, fontFamily } = getComputedStyle(element);
  const axis = { stroke: color, font: `11px ${fontFamily}`, ticks: { show: false } };
  const series = coloursOf(props).map((colour, index) => ({
    stroke: colour,
    fill: lines.length < 3 ? `${colour}1c` : undefined,
    width: 1.5,
    points: { show: false, size: 4, filter: (plot: uPlot) => lonely(plot.data[index + 1]) },
  }));
  return {
    legend: { show: false },
    padding: [14, 18, 0, 0],
    cursor: { y: false, drag: { x: false }, sync: { key: "usage" } },
    scales: { y: { range: (_, __, max) => [0, Math.max(1.15 * top(max), binary ? 1024 : 10)] } },
    series: [{}, ...series],
    axes: [
      {
        ...axis,
        size: 24,
        space: 64,
        incrs: [60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200],
        grid: { show: false },
        values: (_, all) => all.map((it) => new Date(1000 * it).toTimeString().slice(0, 5)),
      },
      {
        ...axis,
        size: 66,
        space: 28,
        incrs: binary ? Array.from({ length: 52 }, (_, power) => 2 ** power) : undefined,
        grid: { stroke: borderColor, width: 1 },
        values: (_, all) => all.map(format),
      },
    ],
  } satisfies Omit<uPlot.Options, "width" | "height">;
}
