// Writing secrets and configs. The page never gets the data of a secret back.

import { ANY_DEPLOYER, docker, hasRole, request, toChange } from "../api/client";
import type { Secret, Service } from "../api/docker";
import { cluster } from "../state/cluster";
import { stackIn } from "../state/objects";
import type { Action } from "../ui/action";
import { Note } from "../ui/layout";

export type SecretKind = "secret" | "config";

const STACK_LABEL = "com.docker.stack.namespace";
const DATA_HINT = "It is stored exactly as you type it, so add no line break after a password.";

const toBase64 = (text: string) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

/** The text of a config, or nothing if a text field would change its bytes. */
export function textOf(base64: string): string | undefined {
  const bytes = Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
  const text = new TextDecoder().decode(bytes);
  return toBase64(text) === base64 && !/[\0\r]/.test(text) ? text : undefined;
}

export function usesSecret({ Spec }: Service, id: string) {
  const { Secrets, Configs } = Spec.TaskTemplate.ContainerSpec;
  return Secrets?.some((it) => it.SecretID === id) || Configs?.some((it) => it.ConfigID === id);
}

export const createSecret = (kind: SecretKind): Action<"name" | "stack" | "data"> => ({
  verb: "Create",
  object: `a ${kind}`,
  needs: ANY_DEPLOYER,
  text:
    kind === "secret"
      ? "Nobody can read it here afterwards, so keep a copy in your password manager."
      : "A config can be read back. Put passwords into a secret.",
  fields: {
    name: { label: "Name" },
    stack: {
      label: "Stack",
      optional: hasRole("admin"),
      hint: `The deployers of that stack may use and change it. Its name must begin with the stack's, as in \`shop_api_key\`.`,
    },
    data: { label: "Data", type: "lines", hint: DATA_HINT },
  },
  command: ({ name, stack }) => [
    kind,
    "create",
    stack && `--label=${STACK_LABEL}=${stack}`,
    name,
    "-",
  ],
  async run({ name, stack, data }) {
    const body = {
      Name: name,
      Labels: stack ? { [STACK_LABEL]: stack } : {},
      Data: toBase64(data),
    };
    await docker("POST", `/${kind}s/create`, { body });
    return `The ${kind} \`${name}\` is stored.`;
  },
});

/** Stores new data. `text` is the present data of a config. The daemon refuses it if `secret` has changed meanwhile. */
export function updateSecret(kind: SecretKind, secret: Secret, text = ""): Action<"data"> {
  const { ID, Version, Spec } = secret;
  const stack = stackIn(Spec.Labels);
  return {
    verb: text ? "Edit" : "Replace",
    object: Spec.Name,
    needs: toChange(stack),
    definedBy: stack,
    fields: { data: { label: "Data", type: "lines", initial: text, hint: DATA_HINT } },
    preview: () => <Effect kind={kind} secret={secret} />,
    command: () => [kind, "update", Spec.Name, "-"],
    async run({ data }) {
      const [query, body] = [{ version: Version.Index }, { ...Spec, Data: toBase64(data) }];
      await request("POST", `/api/shoal/v1/${kind}s/${ID}/update`, { query, body });
      return `\`${Spec.Name}\` has a new version.`;
    },
  };
}

function Effect({ kind, secret }: { kind: SecretKind; secret: Secret }) {
  const users = [...cluster.value.service.values()].filter((it) => usesSecret(it, secret.ID));
  const names = users.slice(0, 10).map((it) => it.Spec.Name);
  const restarts = (secret.Spec.Labels["shoal.on-change"] ?? "restart") === "restart";
  const list = names.join(", ") + (users.length > names.length ? " and others" : "");
  return (
    <>
      {users.length > 0 && (
        <p>
          {restarts ? "These services get new tasks" : "The file changes in the running tasks of"}:{" "}
          {list}.
        </p>
      )}
      {kind === "secret" && (
        <Note tone="warn">
          The old data can't be shown afterwards. This changes no password elsewhere: a database or
          a repository of backups keeps its old one until you change it there.
        </Note>
      )}
    </>
  );
}
