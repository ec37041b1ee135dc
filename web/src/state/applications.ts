// The cluster's objects, grouped into applications: each stack, and each service without one.

import type { V1 } from "../api/client";
import type { Service } from "../api/docker";
import { cluster, groupBy } from "./cluster";
import type { Loading } from "./load";
import { isJob, serviceState, stackOf, state, type State, type Tone, urgency } from "./objects";
import { isDeploying } from "./releases";
import { type Route, routeState, sumTraffic, unlessErrors, useRoutes, useTraffic } from "./routes";
import { isProblem, status } from "./status";
import { hasLocalData } from "./volumes";

type Condition = V1["Condition"];

export interface Application {
  kind: "stack" | "service";
  name: string;
  services: Service[];
  routes: Route[];
  /** The volumes that its services mount. */
  volumes: V1["Volume"][];
  /** The warnings and critical conditions that concern it, the gravest first. */
  problems: Condition[];
  /** Only a stack that Shoal's own client or the dashboard has deployed has this. */
  summary?: V1["StackSummary"];
}

export interface Sources {
  services: Iterable<Service>;
  volumes: Iterable<V1["Volume"]>;
  routes: Route[];
  stacks: V1["StackSummary"][];
  conditions: Condition[];
}

/** The conditions of the whole cluster that keep visitors from its routes. */
const AT_THE_ENTRANCE = ["route_ports_closed", "floating_address_failing", "dns_records_failing"];

/** Its cost grows with the number of objects, and not with their product. */
export function applications(from: Sources): Application[] {
  const mountedBy = volumeFinder([...from.volumes]);
  const problemsOf = problemFinder(from.conditions);
  const routesByService = groupBy(from.routes, (it) => it.ServiceID);
  const summaries = new Map(from.stacks.map((it) => [it.Name, it]));
  const application = (kind: Application["kind"], name: string, services: Service[]) => {
    const routes = services.flatMap((it) => routesByService.get(it.ID) ?? []);
    const volumes = [...new Set(services.flatMap(mountedBy))];
    const problems = problemsOf([...services, ...volumes], routes);
    const summary = kind === "stack" ? summaries.get(name) : undefined;
    return { kind, name, services, routes, volumes, problems, summary };
  };

  const stacks = groupBy(from.services, (it) => stackOf(it) ?? "");
  const loners = stacks.get("") ?? [];
  stacks.delete("");
  // A new stack has no services yet, and a preview may have none left while its data still exists.
  for (const it of from.stacks) {
    if (!stacks.has(it.Name) && (isDeploying(it.Current) || it.ExpiresAt)) stacks.set(it.Name, []);
  }
  return [
    ...Array.from(stacks, ([name, services]) => application("stack", name, services)),
    ...loners.map((it) => application("service", it.Spec.Name, [it])),
  ];
}

/**
 * Returns the function that finds the volumes of a service. A mount names its volume, unless the
 * name is a template. Then the volume names the service.
 */
export function volumeFinder(volumes: V1["Volume"][]) {
  const byName = groupBy(volumes, (it) => it.Name);
  const bindings = volumes.flatMap((volume) => volume.BoundSlots.map((it) => ({ ...it, volume })));
  const byService = groupBy(bindings, (it) => it.ServiceID);
  return ({ ID, Spec }: Service) => {
    const bound = byService.get(ID)?.map((it) => it.volume) ?? [];
    const names = new Set(bound.map((it) => it.Name));
    const others = (Spec.TaskTemplate.ContainerSpec.Mounts ?? [])
      .map((it) => it.Source ?? "")
      .filter((name) => !names.has(name));
    return [...bound, ...others.flatMap((name) => byName.get(name) ?? [])];
  };
}

/** The volumes of one service. */
export const volumesOf = (service: Service) => [
  ...new Set(volumeFinder([...cluster.value.volume.values()])(service)),
];

function problemFinder(conditions: Condition[]) {
  const problems = conditions.filter(isProblem);
  const rank = new Map(problems.map((it, index) => [it, index]));
  const bySubject = groupBy(problems, ({ Subject }) =>
    Subject.Kind === "certificate" ? Subject.Name : Subject.ID,
  );
  const entrance = problems.filter(
    (it) => it.Severity === "critical" && AT_THE_ENTRANCE.includes(it.Kind),
  );
  return (objects: { ID: string }[], routes: Route[]) => {
    const hosts = routes.filter((it) => it.Certificate).map((it) => it.Spec.Host);
    const subjects = new Set([...objects.map((it) => it.ID), ...hosts]);
    const own = [...subjects].flatMap((it) => bySubject.get(it) ?? []);
    return [...own, ...(routes.length ? entrance : [])].sort((a, b) => rank.get(a)! - rank.get(b)!);
  };
}

/**
 * What a visitor would say of the application. It is green only if its routes serve, its services
 * run, and nothing is reported about it. `traffic` is an answer of `useTraffic`.
 */
export const applicationState = (app: Application, traffic?: V1["RouteTraffic"]) =>
  unlessErrors(reportedState(app, traffic), trafficOf(app, traffic));

/** The requests of all its services together. */
export function trafficOf({ services }: Application, traffic?: V1["RouteTraffic"]) {
  const names = new Set(services.map((it) => it.Spec.Name));
  return sumTraffic(traffic, (it) => names.has(it.Service));
}

function reportedState(app: Application, traffic?: V1["RouteTraffic"]): State {
  if (app.summary?.Removing) return state("idle", "being removed");
  const servers = app.services.filter((it) => !isJob(it));
  const wanted = servers.filter(isWanted);
  const activity = activityOf(app, servers);
  if (servers.length && !wanted.length && !activity) return state("idle", "stopped");
  // The routes of a new application have no tasks until it has started.
  const isNew = app.summary?.Current.Version === 1 && isDeploying(app.summary.Current);
  const routes = isNew ? [] : tonesOf(app.routes, traffic);
  const outage = outageOf(app, wanted, routes);
  if (outage) return state("bad", outage);

  const isImpaired = app.routes.some((it) =>
    ["warn", "bad"].includes(routeState(it, traffic).tone),
  );
  if ((isImpaired && !isNew) || (app.problems.length && wanted.some(lacksReplicas))) {
    return state("warn", "degraded");
  }
  if (app.problems.length) return state("warn", "needs a look");
  if (activity) return activity;
  if (missedServices(app).length) return state("warn", "partly stopped");
  const unready = app.routes.map((it) => routeState(it, traffic)).find((it) => it.tone !== "ok");
  if (unready) return unready;
  if (wanted.length) return state("ok", routes.length ? "online" : "running");
  const jobs = app.services.map(serviceState).sort((a, b) => urgency(a) - urgency(b));
  return jobs[0] ?? state("idle", "empty");
}

/**
 * Every application with its state. However many there are, this makes two requests. `all` is
 * missing until the first answers are there.
 */
export function useApplications(stacks: Loading<V1["StackSummary"][]>) {
  const { service, volume } = cluster.use();
  const conditions = status.use()?.Conditions ?? [];
  const [routes, traffic] = [useRoutes(), useTraffic()];
  // Without its routes, an application might look well although no visitor reaches it.
  const stateOf = (app: Application) => {
    const known = applicationState(app, traffic.data);
    return routes.error && known.tone === "ok" ? state("idle", "unknown") : known;
  };
  const hasAnswers = [routes, stacks].every((it) => it.data ?? it.error);
  const all = applications({
    services: service.values(),
    volumes: volume.values(),
    routes: routes.data ?? [],
    stacks: stacks.data ?? [],
    conditions,
  }).map((app) => ({ app, state: stateOf(app) }));
  return {
    all: hasAnswers ? all : undefined,
    routes,
    traffic: traffic.data,
    error: routes.error ?? stacks.error ?? traffic.error,
  };
}

const isWanted = ({ ServiceStatus }: Service) => !!ServiceStatus?.DesiredTasks;

const lacksReplicas = ({ ServiceStatus: counts }: Service) =>
  !!counts && counts.RunningTasks < counts.DesiredTasks;

/** What a route does for visitors. The service of one that is `stopped` was scaled to zero. */
const toneOf = (route: Route) => (route.State === "stopped" ? "stopped" : routeState(route).tone);

/**
 * A route that nobody visits can't be seen to fail. If it is impaired, it fares like its service's
 * other routes.
 */
function tonesOf(routes: Route[], traffic?: V1["RouteTraffic"]) {
  const failing = new Set(routes.filter((it) => it.State === "failing").map((it) => it.ServiceID));
  return routes.map((route) => {
    if (route.State !== "impaired" || !failing.has(route.ServiceID)) return toneOf(route);
    const { requests, errors } = sumTraffic(traffic, (it) => it.Route === route.Name).recent;
    return requests > errors ? toneOf(route) : "bad";
  });
}

function outageOf({ problems }: Application, wanted: Service[], routes: (Tone | "stopped")[]) {
  const critical = problems.filter((it) => it.Severity === "critical");
  if (critical.some((it) => it.Subject.Kind === "cluster")) return "unreachable";
  const isOut = ({ ID }: Service) => critical.some((it) => it.Subject.ID === ID);
  const servesNobody = routes.length
    ? routes.every((it) => it === "bad" || it === "stopped")
    : wanted.length > 0 && wanted.every(isOut);
  if (servesNobody) return "down";
  return critical.length > 0 || routes.includes("bad") ? "partly down" : undefined;
}

/** What is under way, if anything is. A job that runs is an everyday matter. */
function activityOf({ summary }: Application, servers: Service[]) {
  if (summary?.Canary) return state("busy", `canary at ${summary.Canary.Percent}%`);
  if (isDeploying(summary?.Current)) {
    return state("busy", summary?.Current.RolledBack ? "rolling back" : "deploying");
  }
  return servers.map(serviceState).find((it) => it.tone === "busy");
}

/** The services that are stopped although the application needs them. */
export const missedServices = (app: Application) =>
  app.services.filter((it) => !isJob(it) && !isWanted(it) && isMissed(app, it));

/**
 * Whether it matters that this service is stopped: it has a route, or it is probably a database.
 */
const isMissed = ({ routes, volumes }: Application, { ID, Spec }: Service) =>
  routes.some((it) => it.ServiceID === ID) ||
  Spec.TaskTemplate.ContainerSpec.Mounts?.some(
    (mount) => !mount.ReadOnly && volumes.some((it) => it.Name === mount.Source),
  );

/** How far a volume's data is known to come back, from the worst to the best. */
const PROOFS = [
  "no backup",
  "backup failed",
  "no backup yet",
  "proof failed",
  "never proved",
  "proved",
  "turned off",
] as const;

export type Proof = (typeof PROOFS)[number];

function proofOf(volume: V1["Volume"], isPreview: boolean): Proof {
  if (!volume.Policy.Backup) {
    return isPreview || volume.Declared.Off?.includes("backups") ? "turned off" : "no backup";
  }
  if (volume.FailedBackup) return "backup failed";
  if (!volume.LastBackup) return "no backup yet";
  if (volume.FailedRehearsal) return "proof failed";
  return volume.LastRehearsal ? "proved" : "never proved";
}

/** The volume whose data is least sure to come back, and how many volumes were compared. */
export function weakestBackup({ volumes, summary }: Application) {
  const all = volumes
    .filter(hasLocalData)
    .map((volume) => ({ volume, proof: proofOf(volume, !!summary?.ExpiresAt) }));
  const provedMs = ({ LastRehearsal }: V1["Volume"]) =>
    Date.parse(LastRehearsal?.BackupAt ?? "") || 0;
  all.sort(
    (a, b) =>
      PROOFS.indexOf(a.proof) - PROOFS.indexOf(b.proof) || provedMs(a.volume) - provedMs(b.volume),
  );
  return all[0] && { ...all[0], among: all.length };
}
