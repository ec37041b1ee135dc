// Routes and their requests. A page asks once for all of them, and picks those that it shows.

import { v1, type V1 } from "../api/client";
import { SAMPLE_MS, useLoad } from "./load";
import { state, type State, type Tone, urgency, overallState } from "./objects";

const ROUTES_EVERY_MS = 5000;
const RECENT_SECONDS = 120;

export type Route = V1["RouteStatus"];

export const useRoutes = () =>
  useLoad("", (signal) => v1("get", "/routes", { signal }), { everyMs: ROUTES_EVERY_MS });

/** The requests of the last `seconds` in `points` steps, of all routes or of one service's. */
export function useTraffic({ seconds = 3600, points = 60, service = "" } = {}) {
  const query = { seconds, points, service };
  const load = (signal: AbortSignal) => v1("get", "/routes/traffic", { query, signal });
  // A long span makes every node read many samples, and changes slowly.
  const everyMs = Math.max(SAMPLE_MS, (1000 * seconds) / 360);
  return useLoad(JSON.stringify(query), load, { everyMs });
}

export interface Counts {
  requests: number;
  /** Answers with a status of 5xx, and requests whose clients waited in vain. */
  errors: number;
}

/** The requests of several routes or versions together. */
export interface Traffic extends Counts {
  /** The 95th percentile of all their requests. */
  p95Ms?: number;
  /** The last two minutes, or the last two steps if those are longer. */
  recent: Counts;
  /** One value for each of the answer's `Times`. */
  steps: { requests: number[]; errors: number[]; p95Ms: (number | null)[] };
}

const total = (values: number[]) => values.reduce((sum, it) => sum + it, 0);

/** The time that 95% of the requests did not exceed. It is null without requests. */
function p95Of(buckets: V1["DurationBucket"][]) {
  let left = 0.95 * total(buckets.map((it) => it.Requests));
  const filled = buckets.filter((it) => it.Requests).toSorted((a, b) => a.MaxMs - b.MaxMs);
  return filled.find((it) => (left -= it.Requests) <= 0)?.MaxMs ?? null;
}

/** Adds up the series that `keep` chooses, such as `(it) => it.Service === name`. */
export function sumTraffic(
  answer: V1["RouteTraffic"] | undefined,
  keep: (series: V1["TrafficSeries"]) => boolean = () => true,
): Traffic {
  const { Series = [], Times = [], StepSeconds = 1 } = answer ?? {};
  const series = Series.filter(keep);
  const added = (measure: "Requests" | "Errors" | "Unanswered") =>
    Times.map((_, step) => total(series.map((it) => it[measure]?.[step] ?? 0)));
  const [requests, failed, unanswered] = [added("Requests"), added("Errors"), added("Unanswered")];
  const errors = failed.map((count, step) => count + unanswered[step]!);
  // A step has no histogram, so all requests of a series count with its percentile.
  const p95Ms = Times.map((_, step) =>
    p95Of(series.map((it) => ({ MaxMs: it.P95Ms[step] ?? 0, Requests: it.Requests[step] ?? 0 }))),
  );
  const durations = series.flatMap(({ Durations, Total }) =>
    Durations?.length ? Durations : [{ MaxMs: Total.P95Ms, Requests: Total.Requests }],
  );
  // The last step has only just begun.
  const recentSteps = Math.max(2, Math.ceil(RECENT_SECONDS / StepSeconds));
  const lately = (steps: number[]) => total(steps.slice(-recentSteps));
  return {
    requests: total(requests),
    errors: total(errors),
    p95Ms: p95Of(durations) ?? undefined,
    recent: { requests: lately(requests), errors: lately(errors) },
    steps: { requests, errors, p95Ms },
  };
}

/** From 0 to 1. */
export const errorShare = ({ requests, errors }: Counts) => (requests ? errors / requests : 0);

const ROUTE_TONES = {
  unknown: "idle",
  serving: "ok",
  impaired: "warn",
  no_certificate: "bad",
  failing: "bad",
  down: "bad",
  stopped: "idle",
  closed: "bad",
} satisfies Record<V1["RouteState"], Tone>;

/** What a client of the route meets, in the leader's word. It is never graver than the status. */
export function routeState({ State: word = "unknown", Certificate }: Route): State {
  const isOrdered = word === "no_certificate" && Certificate?.State === "pending";
  if (isOrdered) return state("busy", "certificate pending");
  const [own, whole] = [state(ROUTE_TONES[word], word), overallState()];
  if (own.tone === "ok" || urgency(own) >= urgency(whole)) return own;
  return state(whole.tone === "warn" ? "warn" : "idle", word);
}

/**
 * Only letters, digits and hyphens, so neither a wildcard nor anything that changes a URL's
 * meaning.
 */
const HOST_NAME = /^[a-z0-9-]+(\.[a-z0-9-]+)*$/i;

/**
 * Where a browser finds the route, if it has one address. Proxies always use the ports 80 and 443.
 */
export function routeUrl({ Host, Path = "", TLS }: V1["Route"]): string | undefined {
  if (!HOST_NAME.test(Host) || !/^(\/|$)/.test(Path)) return undefined;
  const path = Path.replace(/[^\w/%.~!$&'()*+,;=:@-]/gu, encodeURIComponent);
  return `${TLS === "off" ? "http" : "https"}://${Host}${path || "/"}`;
}

/** The `HOST[/PATH]` of what was typed, which may be an address from a browser. */
export const routeName = (text: string) =>
  text.trim().replace(/^https?:\/\/([^?#]*?)\/?([?#].*)?$/i, "$1");

/** The port to which this change of a spec moves a route, if it does. */
export function newPort({ Field, Old, New }: V1["Change"]) {
  const port = (route: unknown) =>
    typeof route === "string" ? /^[^,]*:(\d+)(,|$)/.exec(route)?.[1] : undefined;
  return Field.startsWith("Shoal.Routes.") && Old && port(Old) !== port(New)
    ? port(New)
    : undefined;
}
