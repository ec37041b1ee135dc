// Changes a spec as Docker's API wants it: read it, edit it, and send it with the version that was read.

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

/** Returns the daemon's warnings. */
export async function changeSpec<Spec>(path: string, edit: (spec: Spec) => void, query = {}) {
  for (let attempt = 1; ; attempt++) {
    const { Spec: body, Version } = await readSpec<Spec>(path);
    edit(body);
    try {
      const options = { body, query: { ...query, version: Version.Index } };
      const answer = await docker<{ Warnings?: string[] } | void>(
        "POST",
        `${path}/update`,
        options,
      );
      return answer?.Warnings?.join("\n");
    } catch (error) {
      const isStale = error instanceof ApiError && error.code === "out_of_date";
      if (!isStale || attempt === ATTEMPTS_MAX) throw error;
    }
  }
}
