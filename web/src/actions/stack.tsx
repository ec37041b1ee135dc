// What can be done to a stack.

import { request, toChange, v1, type V1 } from "../api/client";
import { Preview } from "../parts/plan";
import type { Action } from "../ui/action";
import { FileDiff } from "../ui/code";

/** A file that is being edited. */
export interface Draft {
  text: string;
  /** The file and the deployment from which the editing began. Both are empty for a new stack. */
  before: string;
  follows: string;
}

const PRUNE = {
  prune: { label: "Remove what the file no longer has", type: "checkbox" },
} as const;

export function deploy(stack: string, draft: Draft, done: () => void): Action<"prune"> {
  const send = (Plan: boolean, prune: string) =>
    request<V1["Deployed"]>("POST", `/ui/stacks/${encodeURIComponent(stack)}`, {
      body: { File: draft.text, Follows: draft.follows, Options: { Plan, Prune: !!prune } },
    });
  return {
    verb: "Deploy",
    object: stack,
    needs: toChange(stack),
    fields: PRUNE,
    command: ({ prune }) => ["stack", "deploy", "-c", "compose.yaml", prune && "--prune", stack],
    preview: ({ prune }) => (
      <>
        {draft.before && <FileDiff before={draft.before} after={draft.text} />}
        <Preview of={prune} load={() => send(true, prune)} />
      </>
    ),
    async run({ prune }) {
      const { Version } = await send(false, prune);
      done();
      return `Version ${Version} of \`${stack}\` is being deployed.`;
    },
  };
}

/** `hasFailed` says that the deployment of that version has failed. */
export function rollBackStack(
  name: string,
  To: number,
  hasFailed = false,
): Action<"prune" | "secrets"> {
  const send = (Plan: boolean, { prune, secrets }: Record<"prune" | "secrets", string>) => {
    const Options = { Plan, Prune: !!prune, Eager: false, TimeoutMs: null };
    const body = { To, Options, RestoreSecrets: !!secrets };
    return v1("post", "/stacks/{name}/rollback", { name, body });
  };
  const warning = hasFailed ? `Version ${To} failed when it was deployed. ` : "";
  return {
    verb: "Roll back",
    object: `${name} to version ${To}`,
    needs: toChange(name),
    danger: hasFailed,
    text: `${warning}The services get the images and settings of that version again. The data in volumes stays as it is, and migrations are not undone.`,
    fields: {
      ...PRUNE,
      secrets: { label: "Also give secrets the data of that version", type: "checkbox" },
    },
    command: ({ prune, secrets }) => [
      ...["stack", "rollback", `--to=${To}`],
      prune && "--prune",
      secrets && "--restore-secrets",
      name,
    ],
    preview: (values) => <Preview of={JSON.stringify(values)} load={() => send(true, values)} />,
    run: async (values) => (await send(false, values)).Warnings.join("\n"),
  };
}

export const promoteStack = (name: string, isFailing = false): Action => ({
  verb: "Promote",
  object: name,
  needs: toChange(name),
  danger: isFailing,
  text: isFailing
    ? "The canary is failing. If you promote it, all visitors get the version that fails."
    : "All services get the version of the canary, and so do all visitors.",
  command: () => ["stack", "promote", name],
  run: () => v1("post", "/stacks/{name}/promote", { name }),
});

export const abortStack = (name: string): Action => ({
  verb: "Abort",
  object: name,
  needs: toChange(name),
  text: "The deployment stops, and its services go back to the version before it where that is safe. What a migration has done is not undone.",
  command: () => ["stack", "abort", name],
  run: () => v1("post", "/stacks/{name}/abort", { name }),
});
