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

export function rollBackStack(name: string, To: number): Action<"prune"> {
  const send = (Plan: boolean, prune: string) => {
    const Options = { Plan, Prune: !!prune, Eager: false, TimeoutMs: null };
    return v1("post", "/stacks/{name}/rollback", { name, body: { To, Options } });
  };
  return {
    verb: "Roll back",
    object: `${name} to version ${To}`,
    needs: toChange(name),
    fields: PRUNE,
    command: ({ prune }) => ["stack", "rollback", `--to=${To}`, prune && "--prune", name],
    preview: ({ prune }) => <Preview of={prune} load={() => send(true, prune)} />,
    run: async ({ prune }) => (await send(false, prune)).Warnings.join("\n"),
  };
}
