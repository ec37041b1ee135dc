// The outcomes and names of releases, and how their canaries do, in the same words on every page.

import type { V1 } from "../api/client";
import { printable } from "../format";
import { type State, state } from "./objects";

const OUTCOMES = {
  preparing: state("busy", "deploying"),
  releasing: state("busy", "deploying"),
  completed: state("ok", "deployed"),
  failed: state("bad", "failed"),
  superseded: state("idle", "superseded"),
} satisfies Record<V1["DeploymentState"], State>;

/** `canary` is that of the stack, if this is its newest version. */
export function releaseState(version: V1["StackVersion"], canary?: V1["StackCanary"] | null) {
  if (!version.RolledBack) return canary ? state("busy", "canary") : OUTCOMES[version.State];
  return state("warn", version.State === "releasing" ? "rolling back" : "rolled back");
}

export const isDeploying = (version?: V1["StackVersion"]) =>
  version?.State === "preparing" || version?.State === "releasing";

/** Marks the beginning of each version in a chart. */
export const releaseMarks = (versions: { Version: number; CreatedAt: string }[] = []) =>
  versions.map((it) => ({ time: Date.parse(it.CreatedAt) / 1000, label: `v${it.Version}` }));

/** The services of a stack that run a canary. */
export const canariesOf = ({ Services }: V1["StackStatus"]) =>
  Services.filter((it) => it.Progress?.Versions.length);

/**
 * A stack's canary is as good as the worst of its services, each of which the leader has analysed.
 */
export function canaryHealth(stack: V1["StackStatus"]): V1["CanaryHealth"] {
  const healths = canariesOf(stack).map((it) =>
    it.Stage === "failed" ? "failing" : it.Progress?.CanaryHealth,
  );
  if (healths.includes("failing")) return "failing";
  const isHealthy = stack.Canary?.Ready && healths.length && healths.every((it) => it === "well");
  return isHealthy ? "well" : "unproven";
}

export const shortCommit = ({ Commit }: V1["Release"]) => printable(Commit.slice(0, 7));
