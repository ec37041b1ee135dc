// What a return to each of a service's versions would mean.

import type { V1 } from "../api/client";

type Version = V1["SpecVersion"];

/**
 * Whether the changes of these consecutive versions undo each other. Unlike specs, changes tell the
 * versions of secrets.
 */
function cancelOut(versions: Version[]) {
  if (versions.some((it) => !it.Changes)) return false;
  const changes = versions.flatMap((it) => it.Changes ?? []);
  const before = new Map(changes.toReversed().map((it) => [it.Field, JSON.stringify(it.Old)]));
  const after = new Map(changes.map((it) => [it.Field, JSON.stringify(it.New)]));
  return [...after].every(([field, value]) => before.get(field) === value);
}

/** `versions` are oldest first. `warning` says what speaks against going back to one. */
export const rollbackTargets = (versions: Version[]) =>
  versions.map((version, index) => {
    const wasUndone =
      index + 1 < versions.length &&
      versions
        .slice(0, index)
        .some((_, earlier) => cancelOut(versions.slice(earlier + 1, index + 2)));
    const fate =
      version.Rollout === "failed"
        ? "failed when it was deployed"
        : wasUndone && "was rolled back after it was deployed";
    return {
      ...version,
      isLikeCurrent: cancelOut(versions.slice(index + 1)),
      warning: fate ? `Version ${version.Version} ${fate}.` : undefined,
    };
  });

/** The newest version that differs from the current one, and that nothing speaks against. */
export const lastGoodVersion = (versions: Version[] = []) =>
  rollbackTargets(versions).findLast(
    (it) => it.Rollout === "completed" && !it.isLikeCurrent && !it.warning,
  );
