// Ranges of time, as the daemon takes them for logs and events.

import type { V1 } from "./api/client";

/** How far the clock of a run's node may differ from the leader's, which has timed the run. */
const CLOCK_MARGIN_MS = 10_000;

/** Each end is a time in RFC 3339. `since` may also be a span before now, such as `15m` or `6h`. */
export interface Range {
  since?: string;
  until?: string;
}

function timeMs(text: string) {
  const [, count, unit] = /^(\d+)([mh])$/.exec(text) ?? [];
  return count ? Date.now() - Number(count) * (unit === "h" ? 3600_000 : 60_000) : Date.parse(text);
}

export const isReversed = ({ since, until }: Range) =>
  !!since && !!until && timeMs(until) < timeMs(since);

export const isWithin = ({ since, until }: Range, time: string) =>
  (!since || Date.parse(time) >= timeMs(since)) && (!until || Date.parse(time) <= timeMs(until));

/**
 * The time in which a run has written its lines. Runs take turns, so a job's log in that time is
 * the run's log, also when its tasks are gone. `runs` are oldest first.
 */
export function rangeOfRun(runs: V1["Run"][], { Run, StartedAt, EndedAt }: V1["Run"]): Range {
  const before = runs.findLast((it) => it.Run < Run && it.EndedAt)?.EndedAt;
  const after = runs.find((it) => it.Run > Run && it.StartedAt)?.StartedAt;
  const widened = (time: string | null, marginMs: number, limit: string | null | undefined) => {
    if (!time) return undefined;
    const gapMs = limit ? Math.abs(Date.parse(limit) - Date.parse(time)) : Infinity;
    const shiftMs = Math.sign(marginMs) * Math.min(Math.abs(marginMs), gapMs);
    return new Date(Date.parse(time) + shiftMs).toISOString();
  };
  return {
    since: widened(StartedAt, -CLOCK_MARGIN_MS, before),
    until: widened(EndedAt, CLOCK_MARGIN_MS, after),
  };
}
