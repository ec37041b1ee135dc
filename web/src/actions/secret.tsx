// Writing secrets and configs. The page never gets the data of a secret back.

import { ANY_DEPLOYER, docker, hasRole, request, toChange } from "../api/client";
import type { Secret, Service } from "../api/docker";
import { firstNames } from "../format";
import { useLoad } from "../state/load";
import { allServices, STACK_LABEL, stackIn } from "../state/objects";
import { hasFileOf, hasVariableOf, type SecretKind } from "../state/secrets";
import { readContent, readStack } from "../state/stacks";
import type { Action } from "../ui/action";
import { Note } from "../ui/layout";

const DATA_HINT =
  "It is stored exactly as you type it, so don't add a line break after a password.";

const toBase64 = (text: string) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

/** The text of a config, or nothing if a text field would change its bytes. */
export function textOf(base64: string): string | undefined {
  const bytes = Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
  const text = new TextDecoder().decode(bytes);
  return toBase64(text) === base64 && !/[\0\r]/.test(text) ? text : undefined;
}

export const createSecret = (kind: SecretKind): Action<"name" | "stack" | "data"> => ({
  verb: "Create",
  object: `a ${kind}`,
  needs: ANY_DEPLOYER,
  text:
    kind === "secret"
      ? "Nobody can read it here afterwards, so keep a copy in your password manager."
      : "A config can be read back. Use a secret for passwords.",
  fields: {
    name: { label: "Name" },
    stack: {
      label: "Stack",
      optional: hasRole("admin"),
      hint: `The deployers of that stack may use and change it. Its name ${hasRole("admin") ? "usually starts" : "must start"} with the stack's name, as in \`shop_api_key\`.`,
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
    return `The ${kind} \`${name}\` was created.`;
  },
});

/**
 * Stores new data. `text` is the present data of a config. The daemon refuses it if `secret` has
 * changed meanwhile.
 */
export function updateSecret(kind: SecretKind, secret: Secret, text = ""): Action<"data"> {
  const { ID, Version, Spec } = secret;
  const stack = stackIn(Spec.Labels);
  return {
    verb: text ? "Edit" : "Replace",
    object: Spec.Name,
    needs: toChange(stack),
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

/** A stack's label does not tell, because a secret that was created manually may have it too. */
async function fileDefines(stack: string, kind: SecretKind, name: string) {
  const newest = (await readStack(stack))?.Versions.at(-1);
  const content = newest && (await readContent(stack, newest.Version));
  return !!content && Object.hasOwn(kind === "secret" ? content.Secrets : content.Configs, name);
}

function Effect({ kind, secret }: { kind: SecretKind; secret: Secret }) {
  const { Name, Labels } = secret.Spec;
  const stack = stackIn(Labels);
  const isInFile = useLoad(secret.ID, async () => !!stack && fileDefines(stack, kind, Name)).data;
  const restarts = (Labels["shoal.on-change"] ?? "restart") === "restart";
  // A variable can't change in a running task.
  const isReplaced = (it: Service) =>
    hasVariableOf(it, kind, secret) || (restarts && hasFileOf(it, secret));
  const names = (keep: (service: Service) => boolean) =>
    firstNames(
      allServices()
        .filter(keep)
        .map((it) => it.Spec.Name),
    );
  const [replaced, running] = [
    names(isReplaced),
    names((it) => hasFileOf(it, secret) && !isReplaced(it)),
  ];
  return (
    <>
      {replaced && <p>The tasks of these services are replaced: {replaced}.</p>}
      {running && <p>The file changes in the running tasks of {running}.</p>}
      {kind === "secret" && (
        <Note tone="warn">
          The old data can't be shown afterwards. This does not change the password anywhere else: a
          database or a backup repository keeps its old password until you change it there.
        </Note>
      )}
      {isInFile && (
        <Note tone="warn">
          The next deployment of <code>{stack}</code> undoes this, unless you also change the data
          at its source, such as your <code>.env</code>.
        </Note>
      )}
    </>
  );
}
