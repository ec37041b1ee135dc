// The outcomes and names of a stack's releases, in the same words on every page.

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

export const shortCommit = ({ Commit }: V1["Release"]) => printable(Commit.slice(0, 7));
