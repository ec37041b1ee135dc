// The part of the form for backups that makes the secret with a repository's password and keys.

import { cluster } from "../state/cluster";
import type { Report } from "../ui/action";
import type { Field } from "../ui/field";
import { createSecret, updateSecret } from "./secret";

type Values = Record<string, string>;

const isNew = ({ secret }: Values) => !secret;
const isFor = (scheme: string) => (values: Values) =>
  isNew(values) && !!values.to?.trim().startsWith(scheme);

/** These depend on the fields `to` and `secret`. */
export const CREDENTIAL_FIELDS = {
  name: { label: "Name of the new secret", when: isNew },
  password: {
    label: "Repository password",
    hint: "This password was randomly generated. If the repository already exists, enter its password instead. Shoal never shows it again.",
    when: isNew,
  },
  saved: {
    label:
      "I have saved the password outside of this cluster. Without it, nobody can read the backups",
    type: "checkbox",
    required: true,
    when: isNew,
  },
  keyId: { label: "Access key ID", when: isFor("s3:") },
  key: { label: "Secret access key", type: "password", when: isFor("s3:") },
  region: { label: "Region, if the provider needs one", optional: true, when: isFor("s3:") },
  knownHosts: {
    label: "The server's host key",
    hint: "The line that `ssh-keyscan -t ed25519 HOST` prints. Compare it with the server's own key.",
    when: isFor("sftp:"),
  },
  sshKey: { label: "Private key, without a passphrase", type: "lines", when: isFor("sftp:") },
} satisfies Record<string, Field>;

export const newPassword = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(24)), (byte) =>
    byte.toString(16).padStart(2, "0"),
  ).join("");

export const secretName = ({ secret, name = "" }: Values) => secret || name.trim();

/** The content of the secret, as docs/guides/backups.md describes it. */
function credentials(values: Values) {
  const variables = {
    RESTIC_PASSWORD: values.password,
    AWS_ACCESS_KEY_ID: values.keyId?.trim(),
    AWS_SECRET_ACCESS_KEY: values.key?.trim(),
    AWS_DEFAULT_REGION: values.region?.trim(),
    SSH_KNOWN_HOSTS: values.knownHosts?.trim(),
  };
  const given = Object.entries(variables).filter(([, value]) => value);
  return given.map(([name, value]) => `${name}=${value}\n`).join("") + (values.sshKey ?? "");
}

/**
 * Returns the function that makes the form's new secret, if it has one. When the form is sent again
 * after a failure, that corrects the secret which it has made. It never changes any other.
 */
export function secretMaker(stack: string | null) {
  const made = new Set<string>();
  return async (values: Values, report: Report) => {
    if (!isNew(values)) return;
    const [name, data] = [secretName(values), credentials(values)];
    const own = [...cluster.value.secret.values()].find((it) => it.Spec.Name === name);
    if (own && made.has(name)) await updateSecret("secret", own).run({ data }, report);
    else await createSecret("secret").run({ name, stack: stack ?? "", data }, report);
    made.add(name);
  };
}
