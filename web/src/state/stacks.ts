// What the managers keep of stacks: their versions, and the file of each version.

import { isNotFound, v1, type V1 } from "../api/client";
import { useLoad } from "./load";

const EVERY_MS = 5000;

/** The stacks that the caller sees. Those that Docker's client has deployed are not among them. */
export const useStacks = () =>
  useLoad("", (signal) => v1("get", "/stacks", { signal }), { everyMs: EVERY_MS });

/** Null for a stack that Docker's client has deployed, which has services but no versions. */
export const readStack = (name: string) =>
  v1("get", "/stacks/{name}", { name }).catch((error: unknown) => {
    if (isNotFound(error)) return null;
    throw error;
  });

/** A file holds the variables of its services, so only deployers may read this. */
export const readContent = (name: string, version: number) =>
  v1("get", "/stacks/{name}/content", { name, query: { version } });

/** The file of a version, with the names of its variables in place of their values. */
export const fileOf = ({ Template, File }: V1["StackContent"]) => Template || File;

/** The names of the variables that two versions have with different values. */
export function changedVariables(before: V1["StackContent"], after: V1["StackContent"]) {
  const pieces = ({ Fillings }: V1["StackContent"]) => Fillings?.flatMap((it) => it.Pieces) ?? [];
  const old = new Map(pieces(before).map((it) => [it.Placeholder, it.Text]));
  const changed = pieces(after).filter((it) => (old.get(it.Placeholder) ?? it.Text) !== it.Text);
  return [...new Set(changed.flatMap((it) => it.Variable?.Name ?? []))];
}
