// What can be done to a stack.

import { request, toChange, v1, type V1 } from "../api/client";
import { useLoad } from "../state/load";
import { canaryHealth } from "../state/releases";
import { readStack } from "../state/stacks";
import type { Action } from "../ui/action";
import { FileDiff } from "../ui/code";
import { Preview, PromotionWarning } from "./plan";

/** A file that is being edited. */
export interface Draft {
  text: string;
  /** The file and the deployment from which the editing began. Both are empty for a new stack. */
  before: string;
  follows: string;
}

const PRUNE = {
  prune: { label: "Remove what is no longer in the file (--prune)", type: "checkbox" },
} as const;

const DATA = {
  data: {
    label: "If a service would start without its existing data",
    options: {
      stop: "Stop, and list that data",
      restore: "Restore new volumes from their backups (--restore)",
      ignore: "Start without the data (--ignore-existing-data)",
    },
  },
  snapshots: {
    label: "Snapshots",
    hint: "Snapshot ids, separated by commas. Leave it empty to use the newest.",
    optional: true,
    when: (values: Record<string, string>) => values.data === "restore",
  },
};

type DeployKey = "prune" | keyof typeof DATA;

export function deploy(stack: string, draft: Draft, done: () => void): Action<DeployKey> {
  const ids = (text: string) => text.split(/[\s,]+/).filter(Boolean);
  const send = (Plan: boolean, { prune, data, snapshots }: Record<DeployKey, string>) =>
    request<V1["Deployed"]>("POST", `/ui/stacks/${encodeURIComponent(stack)}`, {
      body: {
        File: draft.text,
        Follows: draft.follows,
        Options: { Plan, Prune: !!prune, IgnoreExistingData: data === "ignore" },
        Restore: data === "restore" ? ids(snapshots) : null,
      },
    });
  return {
    verb: "Deploy",
    object: stack,
    needs: toChange(stack),
    text: "This deploys the text in the editor. The command below does the same if you first save that text as `compose.yaml`.",
    fields: { ...PRUNE, ...DATA },
    command: ({ prune, data, snapshots }) => [
      ...["stack", "deploy", "-c", "compose.yaml"],
      prune && "--prune",
      data === "restore" && (snapshots ? `--restore=${ids(snapshots).join()}` : "--restore"),
      data === "ignore" && "--ignore-existing-data",
      stack,
    ],
    preview: (values) => (
      <>
        {draft.before && <FileDiff before={draft.before} after={draft.text} />}
        <Preview of={JSON.stringify(values)} load={() => send(true, values)} />
      </>
    ),
    async run(values) {
      const { Version } = await send(false, values);
      done();
      return `Version ${Version} of \`${stack}\` is being deployed.`;
    },
  };
}

type Rollback = Record<"prune" | "secrets" | "include", string>;

const namesIn = (text: string) => text.split(/[\s,]+/).filter(Boolean);

/** `hasFailed` says that the deployment of that version has failed. */
export function rollBackStack(name: string, To: number, hasFailed = false): Action<keyof Rollback> {
  const send = (Plan: boolean, { prune, secrets, include }: Rollback) => {
    const Options = { Plan, Prune: !!prune, Eager: false, TimeoutMs: null };
    const body = { To, Options, RestoreSecrets: !!secrets, Include: namesIn(include) };
    return v1("post", "/stacks/{name}/rollback", { name, body });
  };
  const warning = hasFailed ? `Version ${To} failed when it was deployed. ` : "";
  return {
    verb: "Roll back",
    object: `${name} to version ${To}`,
    needs: toChange(name),
    danger: hasFailed,
    text: `${warning}The services return to the images and settings of that version. Databases and other services with data are not rolled back, except for web applications that the project builds. Migrations are not undone.`,
    fields: {
      ...PRUNE,
      secrets: {
        label: "Also restore that version's secrets and variables (--restore-secrets)",
        type: "checkbox",
      },
      include: { label: "Also roll back these services with data (--include)", optional: true },
    },
    command: ({ prune, secrets, include }) => [
      ...["stack", "rollback", `--to=${To}`],
      prune && "--prune",
      secrets && "--restore-secrets",
      ...namesIn(include).map((service) => `--include=${service}`),
      name,
    ],
    preview: (values) => <Preview of={JSON.stringify(values)} load={() => send(true, values)} />,
    // The plan has shown the warnings.
    run: (values) =>
      send(false, values).then(() => `\`${name}\` is rolling back to version ${To}.`),
  };
}

/** The canary's health can change while the dialog is open, so the dialog asks for it itself. */
function Promotion({ name }: { name: string }) {
  const stack = useLoad(name, () => readStack(name), { everyMs: 2000 }).data;
  return <PromotionWarning health={stack && canaryHealth(stack)} />;
}

export const promoteStack = (name: string): Action => ({
  verb: "Promote",
  object: `the canary of ${name}`,
  needs: toChange(name),
  text: "All services are updated to the canary's version, which then serves all clients.",
  preview: () => <Promotion name={name} />,
  command: () => ["stack", "promote", name],
  async run() {
    await v1("post", "/stacks/{name}/promote", { name });
    return `All services of \`${name}\` are being updated to the canary's version.`;
  },
});

export const abortStack = (name: string): Action => ({
  verb: "Abort",
  object: `the deployment of ${name}`,
  needs: toChange(name),
  text: "The deployment stops, and its services are rolled back to the previous version where that is safe. Migrations are not undone.",
  command: () => ["stack", "abort", name],
  async run() {
    await v1("post", "/stacks/{name}/abort", { name });
    return `The deployment of \`${name}\` is aborted.`;
  },
});
