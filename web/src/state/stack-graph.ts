// Arranges the services of a stack in rows, with a vertical line for each service that others
// depend on.

/**
 * More lines side by side could not be told apart. The rows also name their dependencies in words.
 */
const TRACKS_MAX = 6;

/**
 * The dependencies of each service, by name. Its order decides between services that are otherwise
 * equal.
 */
export type Dependencies = Map<string, string[]>;

/** Leads from the rows `from` down to the row `to`, on which they depend. */
export interface Line {
  from: number[];
  to: number;
  /** 0 is next to the services. Lines that overlap have different tracks. */
  track: number;
}

function dependantsOf(all: Dependencies) {
  const dependants = new Map([...all.keys()].map((name) => [name, [] as string[]]));
  for (const [name, needed] of all) for (const it of needed) dependants.get(it)?.push(name);
  return dependants;
}

/** Puts each service directly below the last one that depends on it. */
export function arrange(all: Dependencies): string[] {
  const dependants = dependantsOf(all);
  const placed = new Set<string>();
  const place = (name: string) => {
    if (placed.has(name) || !dependants.get(name)?.every((it) => placed.has(it))) return;
    placed.add(name);
    all.get(name)?.forEach(place);
  };
  for (const name of all.keys()) if (!dependants.get(name)?.length) place(name);
  // Only a circle leaves services over.
  return [...new Set([...placed, ...all.keys()])];
}

/** The lines between `rows`. Short ones get the inner tracks, so that few of them cross. */
export function linesBetween(rows: string[], all: Dependencies): Line[] {
  const dependants = dependantsOf(all);
  const wanted = rows.map((name, to) => {
    const from = (dependants.get(name) ?? []).map((it) => rows.indexOf(it));
    return { to, from: from.filter((row) => row >= 0 && row < to).sort((a, b) => a - b) };
  });
  const length = ({ from, to }: Omit<Line, "track">) => to - from[0]!;
  const lines: Line[] = [];
  for (const line of wanted.filter((it) => it.from.length).sort((a, b) => length(a) - length(b))) {
    const overlapping = lines.filter((it) => it.from[0]! < line.to && line.from[0]! < it.to);
    let track = 0;
    while (overlapping.some((it) => it.track === track)) track++;
    if (track < TRACKS_MAX) lines.push({ ...line, track });
  }
  return lines;
}
