// The cluster's objects, grouped into applications: each stack, and each service without one.

import type { V1 } from "../api/client";
import type { Service } from "../api/docker";
import { cluster, groupBy } from "./cluster";
import { membersOf, narrowed, type Problem } from "./conditions";
import type { Loading } from "./load";
import { isJob, serviceState, stackOf, state, type State, urgency } from "./objects";
import { isDeploying } from "./releases";
import { type Route, routeState, sumTraffic, useRoutes, useTraffic } from "./routes";
import { isProblem, reported, status } from "./status";
import { hasLocalData } from "./volumes";

type Condition = V1["Condition"];

export interface Application {
  kind: "stack" | "service";
  name: string;
  services: Service[];
  routes: Route[];
  /** The volumes that its services mount. */
  volumes: V1["Volume"][];
  /** The problems as it meets them, the gravest first. */
  problems: Problem[];
  /** Only a stack that Shoal's own client or the dashboard has deployed has this. */
  summary?: V1["StackSummary"];
}

export interface Sources {
  services: Iterable<Service>;
  volumes: Iterable<V1["Volume"]>;
  routes: Route[];
  stacks: V1["StackSummary"][];
  problems: Problem[];
}

/** Its cost grows with the number of objects, and not with their product. */
export function applications(from: Sources): Application[] {
  const mountedBy = volumeFinder([...from.volumes]);
  const problemsOf = problemFinder(from.problems);
  const routesByService = groupBy(from.routes, (it) => it.ServiceID);
  const summaries = new Map(from.stacks.map((it) => [it.Name, it]));
  const application = (kind: Application["kind"], name: string, services: Service[]) => {
    const routes = services.flatMap((it) => routesByService.get(it.ID) ?? []);
    const volumes = [...new Set(services.flatMap(mountedBy))];
    const problems = problemsOf([...services, ...volumes]);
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
    const sources = (Spec.TaskTemplate.ContainerSpec.Mounts ?? []).map((it) => it.Source ?? "");
    // A slot stays bound to a volume that its service no longer mounts.
    const isMounted = ({ Name }: V1["Volume"]) =>
      sources.some((it) => (it.includes("{{") ? Name.startsWith(it.split("{{")[0]!) : it === Name));
    const bound = (byService.get(ID)?.map((it) => it.volume) ?? []).filter(isMounted);
    const names = new Set(bound.map((it) => it.Name));
    const others = sources.filter((name) => !names.has(name));
    return [...bound, ...others.flatMap((name) => byName.get(name) ?? [])];
  };
}

/** The volumes of one service. */
export const volumesOf = (service: Service) => [
  ...new Set(volumeFinder([...cluster.value.volume.values()])(service)),
];

function problemFinder(problems: Problem[]) {
  const concerned = ({ Subject, Affects }: Condition) => [Subject.ID, ...(Affects ?? [])];
  const entries = problems.flatMap((problem, rank) =>
    membersOf(problem).flatMap((member) => concerned(member).map((id) => ({ id, member, rank }))),
  );
  const byObject = groupBy(entries, (it) => it.id);
  return (objects: { ID: string }[]) => {
    const own = objects.flatMap((it) => byObject.get(it.ID) ?? []).sort((a, b) => a.rank - b.rank);
    const members = new Set(own.map((it) => it.member));
    const found = new Set(own.map((it) => problems[it.rank]!));
    return narrowed([...found], (it) => members.has(it)).filter(isProblem);
  };
}

/** The requests of all its services together. */
export function trafficOf({ services }: Application, traffic?: V1["RouteTraffic"]) {
  const names = new Set(services.map((it) => it.Spec.Name));
  return sumTraffic(traffic, (it) => names.has(it.Service));
}

/**
 * An application is amber or red exactly if `shoal status` has such a problem about it. It is green
 * only if its routes also serve, and its services run.
 */
export function applicationState(app: Application): State {
  const servers = app.services.filter((it) => !isJob(it));
  const wanted = servers.filter(isWanted);
  const unready = app.routes.find((it) => it.State !== "serving");
  const [problem] = app.problems;
  if (problem?.Severity === "critical") return state("bad", outageOf(app, wanted));
  if (problem) {
    return state("warn", unready || wanted.some(lacksReplicas) ? "degraded" : "needs attention");
  }
  if (app.summary?.Removing) return state("idle", "being removed");
  const activity = activityOf(app, servers);
  if (activity) return activity;
  if (servers.length && !wanted.length) return state("idle", "stopped");
  if (missedServices(app).length) return state("idle", "partly stopped");
  if (unready) {
    const known = routeState(unready);
    return known.tone === "busy" ? known : state("idle", `route: ${known.label.toLowerCase()}`);
  }
  if (wanted.length) return state("ok", app.routes.length ? "online" : "running");
  const jobs = app.services.map(serviceState).sort((a, b) => urgency(a) - urgency(b));
  return jobs[0] ?? state("idle", "empty");
}

/**
 * Every application with its state. However many there are, this makes two requests. `all` is
 * missing until the first answers are there.
 */
export function useApplications(stacks: Loading<V1["StackSummary"][]>) {
  const { service, volume } = cluster.use();
  status.use();
  const [routes, traffic] = [useRoutes(), useTraffic()];
  // Without its routes, an application might look well although no client reaches it.
  const stateOf = (app: Application) => {
    const known = applicationState(app);
    return routes.error && known.tone === "ok" ? state("idle", "unknown") : known;
  };
  const hasAnswers = [routes, stacks].every((it) => it.data ?? it.error);
  const all = applications({
    services: service.values(),
    volumes: volume.values(),
    routes: routes.data ?? [],
    stacks: stacks.data ?? [],
    problems: reported,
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

/** The word for an application that has a critical problem. */
function outageOf({ problems, routes }: Application, wanted: Service[]) {
  const critical = problems.flatMap(membersOf).filter((it) => it.Severity === "critical");
  if (critical.some((it) => it.Subject.Kind === "cluster" && it.Affects?.length)) {
    return "unreachable";
  }
  if (routes.some((it) => it.State === "failing")) return "failing";
  const isOut = ({ ID }: Service) => critical.some((it) => it.Subject.ID === ID);
  const servesNobody = routes.length
    ? routes.every((it) => it.State !== "serving" && it.State !== "impaired")
    : wanted.every(isOut);
  return servesNobody ? "down" : "partly down";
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

/** How certain it is that a volume's data can be restored, from the worst to the best. */
const VERIFICATIONS = [
  "no backup",
  "backup failed",
  "no backup yet",
  "restore test failed",
  "not verified",
  "verified",
  "turned off",
] as const;

export type Verification = (typeof VERIFICATIONS)[number];

function verificationOf(volume: V1["Volume"], isPreview: boolean): Verification {
  if (!volume.Policy.Backup) {
    return isPreview || volume.Declared.Off?.includes("backups") ? "turned off" : "no backup";
  }
  if (volume.FailedBackup) return "backup failed";
  if (!volume.LastBackup) return "no backup yet";
  if (volume.FailedRehearsal) return "restore test failed";
  return volume.LastRehearsal ? "verified" : "not verified";
}

/** The volume whose data is least certain to be restorable, and how many volumes were compared. */
export function weakestBackup({ volumes, summary }: Application) {
  const all = volumes
    .filter(hasLocalData)
    .map((volume) => ({ volume, verification: verificationOf(volume, !!summary?.ExpiresAt) }));
  const verifiedMs = ({ LastRehearsal }: V1["Volume"]) =>
    Date.parse(LastRehearsal?.BackupAt ?? "") || 0;
  all.sort(
    (a, b) =>
      VERIFICATIONS.indexOf(a.verification) - VERIFICATIONS.indexOf(b.verification) ||
      verifiedMs(a.volume) - verifiedMs(b.volume),
  );
  return all[0] && { ...all[0], among: all.length };
}
