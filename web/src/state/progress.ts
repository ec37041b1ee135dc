// How a service's release does, according to release analysis.

import { v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { useLoad } from "./load";
import { state, type State, tasksOf, trouble } from "./objects";

/** The numbers of requests change without any change of an object. */
const UNFINISHED_EVERY_MS = 2000;

/** Changes whenever the service or one of its tasks does. */
export const revisionOf = (service: Service) =>
  tasksOf(service).reduce((sum, it) => sum + it.Version.Index, service.Version.Index);

/** Whether an update, a canary or a rollback has begun and not ended. */
export const isUnfinished = ({ UpdateStatus }: Service) =>
  !!UpdateStatus && !UpdateStatus.State.endsWith("completed");

export function useProgress(service: Service) {
  const load = () => v1("get", "/services/{name}/progress", { name: service.ID });
  const everyMs = isUnfinished(service) ? UNFINISHED_EVERY_MS : undefined;
  return useLoad(`${service.ID} ${everyMs}`, load, { on: [revisionOf(service)], everyMs });
}

/** Whether the daemon knows of something that speaks against the unfinished release. */
export function isFailing(service: Service, progress: V1["Progress"] | undefined) {
  if (!progress || !isUnfinished(service)) return false;
  if (progress.CanaryHealth) return progress.CanaryHealth === "failing";
  return progress.Phase === "failed" || !!progress.Doubt || !!trouble(service.ID);
}

/** Only the service's progress tells a canary from a paused update, and how it does. */
export function withCanary(known: State, health?: V1["CanaryHealth"] | null) {
  if (health === "failing") {
    return state(known.tone === "ok" ? "busy" : known.tone, "canary failing");
  }
  return health && known.tone === "busy" ? state("busy", "canary running") : known;
}
