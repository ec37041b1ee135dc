// Changes a spec as Docker's API wants it: read it, edit it, and send it with the version that was
// read.

import { ApiError, docker } from "../api/client";

const ATTEMPTS_MAX = 5;

/**
 * Keeps the digits of an integer that a `number` would round. Other tools put a time in nanoseconds
 * into `ForceUpdate`, and a rounded one would restart every task.
 */
function exactly(_: string, value: unknown, context?: { source: string }) {
  if (!Number.isInteger(value) || Number.isSafeInteger(value)) return value;
  return (JSON as unknown as { rawJSON(text?: string): unknown }).rawJSON(context?.source);
}

export const readSpec = <Spec>(path: string) =>
  docker<{ Spec: Spec; Version: { Index: number } }>("GET", path, { reviver: exactly });

/** Runs `attempt` again if somebody else has changed the object between its read and its write. */
export async function againIfStale<T>(attempt: () => Promise<T>): Promise<T> {
  for (let count = 1; ; count++) {
    try {
      return await attempt();
    } catch (error) {
      const isStale = error instanceof ApiError && error.code === "out_of_date";
      if (!isStale || count === ATTEMPTS_MAX) throw error;
    }
  }
}

/** Returns the daemon's warnings. */
export const changeSpec = <Spec>(path: string, edit: (spec: Spec) => void, query = {}) =>
  againIfStale(async () => {
    const { Spec: body, Version } = await readSpec<Spec>(path);
    edit(body);
    const options = { body, query: { ...query, version: Version.Index } };
    const answer = await docker<{ Warnings?: string[] } | void>("POST", `${path}/update`, options);
    return answer?.Warnings ?? [];
  });
