// A chart of lines over time.

import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock } from "../format";
import { dark } from "../state/theme";

/** Red, amber and green are missing, because they mean states. These work on light and on dark. */
const COLOURS = ["#1b95bd", "#8b6fe0", "#d465a8", "#7a8ca3", "#4a6ee8", "#a88562"];
export const LINES_MAX = COLOURS.length;
const HEIGHT_PX = 150;

export interface Line {
  name: string;
  values: (number | null)[];
}

interface Props {
  title: string;
  /** In seconds since 1970. */
  times: number[];
  lines: Line[];
  format(value: number): string;
  /** The axis has steps that are round in units of 1024. */
  binary?: boolean;
}

export function Chart(props: Props) {
  const { title, times, lines, format } = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [pointed, setPointed] = useState<number | null | undefined>(null);
  const data: uPlot.AlignedData = [times, ...lines.map((line) => line.values)];
  const isDark = dark.use();
  const names = lines.map((line) => line.name).join();

  useEffect(() => {
    const element = box.current!;
    const size = () => ({ width: element.clientWidth, height: HEIGHT_PX });
    const hooks = { setCursor: [(it: uPlot) => setPointed(it.cursor.idx)] };
    const made = new uPlot({ ...size(), ...options(props, element), hooks }, data, element);
    const observer = new ResizeObserver(() => made.setSize(size()));
    observer.observe(element);
    plot.current = made;
    return () => {
      observer.disconnect();
      made.destroy();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- Only other colours or lines need a new plot.
  }, [isDark, names]);
  // eslint-disable-next-line react-hooks/exhaustive-deps -- `data` is a new array in each render, and new values come with new times.
  useEffect(() => plot.current?.setData(data), [times]);

  const shown = ({ values }: Line) =>
    pointed == null ? values.slice(-3).findLast((it) => it != null) : values[pointed];
  return (
    <figure class="chart">
      <figcaption>
        <h3>{title}</h3>
        {pointed != null && <span class="muted">{clock(1000 * (times[pointed] ?? 0))}</span>}
      </figcaption>
      <div ref={box} style={{ height: `${HEIGHT_PX}px` }} aria-hidden="true" />
      <ul>
        {lines.map((line, index) => {
          const value = shown(line);
          return (
            <li style={{ "--colour": COLOURS[index] }}>
              {line.name} <b>{value == null ? "–" : format(value)}</b>
            </li>
          );
        })}
      </ul>
    </figure>
  );
}

function options({ lines, format, binary }: Props, element: HTMLElement) {
  const { color, borderColor, fontFamily } = getComputedStyle(element);
  const axis = { stroke: color, font: `11px ${fontFamily}`, ticks: { show: false } };
  const series = lines.map((_, index) => ({
    stroke: COLOURS[index],
    fill: lines.length < 3 ? `${COLOURS[index]}1c` : undefined,
    width: 1.5,
    points: { show: false },
  }));
  return {
    legend: { show: false },
    padding: [8, 18, 0, 0],
    cursor: { y: false, drag: { x: false }, sync: { key: "usage" } },
    scales: { y: { range: (_, __, max) => [0, Math.max(1.15 * max, binary ? 1024 : 10)] } },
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
