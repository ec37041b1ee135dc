// The form that sets up or changes backups, for a volume or for the cluster's state.

import { hasRole, v1, type V1 } from "../api/client";
import { sentence, shellWords, sortedBy } from "../format";
import { cluster } from "../state/cluster";
import { STACK_LABEL } from "../state/objects";
import { type Retention, RETENTION, RETENTION_KEYS, retentionText } from "../state/volumes";
import type { Action, Outcome } from "../ui/action";
import type { Field } from "../ui/field";
import { Note } from "../ui/layout";
import { Command } from "../ui/text";
import { CREDENTIAL_FIELDS, newPassword, secretMaker, secretName } from "./credentials";
import { joined } from "./outcome";
import {
  argument,
  CLUSTER_STATE,
  makeBackup,
  makeClusterBackup,
  readClusterBackups,
  toChangeVolume,
} from "./volume";
import { changePolicy, Declared, Review } from "./volume-policy";

type Volume = V1["Volume"];
type Values = Record<string, string>;
/** The settings that both kinds of backups have, as far as the form shows them. */
type Settings = Retention & Pick<V1["BackupPolicy"], "To" | "Secret" | "Schedule">;

const USUAL: Retention = { KeepHourly: 24, KeepDaily: 7, KeepWeekly: 4, KeepMonthly: 12 };

/** `usual` is the name of the secret that a command takes by default. */
function repositoryFields(
  old: Settings | null,
  usual: string,
  hint: string,
): Record<string, Field> {
  const existing = Array.from(cluster.value.secret.values(), (it) => it.Spec.Name);
  const names = sortedBy(new Set([...existing, ...(old?.Secret ? [old.Secret] : [])]), (it) => it);
  const isTaken = names.includes(usual);
  return {
    to: { label: "Repository", initial: old?.To, hint },
    secret: {
      label: "Secret with the repository's password and keys",
      options: { "": "Create a new secret", ...Object.fromEntries(names.map((it) => [it, it])) },
      initial: old?.Secret ?? (isTaken ? usual : ""),
    },
    ...CREDENTIAL_FIELDS,
    name: { ...CREDENTIAL_FIELDS.name, initial: isTaken ? "" : usual },
    password: { ...CREDENTIAL_FIELDS.password, initial: newPassword() },
  };
}

function timeFields(old: Settings | null): Record<string, Field> {
  const present = old && retentionText(old);
  const count = (key: keyof Retention): Field => ({
    label: `${sentence(RETENTION[key])} backups to keep`,
    type: "number",
    initial: `${(present ? old : USUAL)[key] ?? 0}`,
    when: ({ keep }) => keep === "chosen",
  });
  return {
    schedule: {
      label: "Schedule",
      initial: old ? (old.Schedule ?? "") : "@hourly",
      optional: true,
      hint: "`@hourly`, `@daily`, `@every 90m`, or a five-field cron expression in UTC. Leave it empty to back up only on demand.",
    },
    keep: {
      label: "Backups to keep",
      options: {
        ...(present && { present: `Unchanged: ${present}` }),
        usual: retentionText(USUAL),
        all: "All of them",
        chosen: "Custom",
      },
      initial: present ? "present" : old ? "all" : "usual",
      hint: "After each backup, older backups outside this retention policy are deleted from the repository.",
    },
    ...Object.fromEntries(RETENTION_KEYS.map((key) => [key, count(key)])),
  };
}

function retention(values: Values): Retention {
  const count = (key: keyof Retention) =>
    values.keep === "usual" ? USUAL[key] : Number(values[key]);
  const keys = values.keep === "present" ? [] : RETENTION_KEYS;
  return Object.fromEntries(keys.map((key) => [key, count(key) || 0]));
}

const settings = (values: Values): Settings => ({
  To: values.to!.trim(),
  Secret: secretName(values),
  Schedule: values.schedule!.trim() || null,
  ...retention(values),
});

/** A flag is left out if the setting is empty both before and afterwards. */
function flags(old: Settings | null, values: Values) {
  const next = settings(values);
  const keep = (key: keyof Retention) =>
    key in next && !!(next[key] || old?.[key]) && `--keep-${RETENTION[key]}=${next[key]}`;
  return [
    `--to=${next.To}`,
    `--secret=${next.Secret}`,
    !!(next.Schedule ?? old?.Schedule) && `--schedule=${next.Schedule ?? ""}`,
    ...RETENTION_KEYS.map(keep),
  ];
}

function Consequences(props: { old: Settings | null; values: Values; owner?: string | null }) {
  const { old, values, owner } = props;
  const label = owner ? [`--label=${STACK_LABEL}=${owner}`] : [];
  const isMoved = old && old.To !== values.to?.trim();
  return (
    <>
      {isMoved && (
        <Note tone="warn">
          The earlier backups stay in the previous repository, and are no longer listed here. Keep
          its address and its password for as long as you may need them.
        </Note>
      )}
      {old && !isMoved && !values.secret && (
        <Note tone="warn">
          The new secret must contain the repository's current password. Shoal does not change a
          repository's password.
        </Note>
      )}
      {values.name && (
        <Command line={`shoal ${shellWords(["secret", "create", ...label, values.name, "-"])}`} />
      )}
    </>
  );
}

/** Only a backup shows that the settings work. */
const firstBackup = (outcome: Promise<Outcome[]>, warnings: string[] = []) =>
  outcome.then(
    (made) => joined(made, warnings),
    (error: Error) => {
      throw new Error(`The settings were saved, but the backup failed.\n${error.message}`);
    },
  );

const REPOSITORIES = "`s3:HOST/BUCKET/PATH`, `sftp:USER@HOST:/PATH`, or a directory";

export function setUpBackups(volume: Volume): Action<string> {
  const old = volume.Policy.Backup;
  // A deployer's secret must belong to the stack. An admin's stays out of the deployers' reach.
  const owner = hasRole("admin") ? null : volume.Stack;
  const makeSecret = secretMaker(owner);
  const hint = `${REPOSITORIES} that all nodes mount. A directory on the volume's own node is lost if that node fails.`;
  const edited = (policy: V1["VolumePolicy"], values: Values) => ({
    ...policy,
    Backup: { ...policy.Backup, ...settings(values), Verify: values.verify?.trim() || null },
  });
  return {
    verb: old ? "Change" : "Set up",
    object: `the backups of ${volume.Name}`,
    needs: toChangeVolume(volume),
    text: "Backups are encrypted, and stored in a restic repository. A backup runs now to test these settings.",
    fields: {
      ...repositoryFields(old, owner ? `${owner}_backup` : "backup", hint),
      ...timeFields(old),
      verify: {
        label: "Restore test command",
        // A field of one line would drop the line breaks of a script.
        type: old?.Verify?.includes("\n") ? "lines" : undefined,
        initial: old?.Verify ?? "",
        optional: true,
        hint: "Shoal regularly restores the newest backup into a temporary volume, and runs this command in the service's image. Check for data that must exist, as in `test -s /data/shop.db`.",
      },
    },
    command: (values) => [
      ...["volume", "backup", ...flags(old, values)],
      !!(values.verify || old?.Verify) && `--verify=${values.verify}`,
      argument(volume),
    ],
    preview: (values) => (
      <>
        {values.to?.trim() && <Review volume={volume} policy={edited(volume.Policy, values)} />}
        {volume.Declared.Backup && <Declared volume={volume} name="x-backup" />}
        <Consequences old={old} values={values} owner={owner} />
      </>
    ),
    async run(values, report) {
      await makeSecret(values, report);
      // The form is long, so its warnings may have been out of sight.
      const { warnings } = await changePolicy(volume, (policy) => edited(policy, values));
      return firstBackup(makeBackup(volume, report), warnings);
    },
  };
}

export function setUpClusterBackups(old: V1["ClusterBackupPolicy"] | null): Action<string> {
  const makeSecret = secretMaker(null);
  const hint = `${REPOSITORIES} on the leader. Use a different repository and password than for your volumes.`;
  return {
    verb: old ? "Change" : "Set up",
    object: `the backups of ${CLUSTER_STATE}`,
    needs: "admin",
    text: "These backups contain your services, your secrets and the cluster's keys, protected only by the repository's password. A backup runs now to test these settings.",
    fields: { ...repositoryFields(old, "cluster-backup", hint), ...timeFields(old) },
    command: (values) => ["swarm", "backup", ...flags(old, values)],
    preview: (values) => <Consequences old={old} values={values} />,
    async run(values, report) {
      await makeSecret(values, report);
      const { Policy } = await readClusterBackups();
      await v1("put", "/swarm/backups/policy", { body: { ...Policy, ...settings(values) } });
      return firstBackup(makeClusterBackup(report));
    },
  };
}

const ENDING = "No new backups are created. Existing backups stay in the repository.";

export const endBackups = (volume: Volume): Action => ({
  verb: "Turn off",
  object: `the backups of ${volume.Name}`,
  needs: toChangeVolume(volume),
  text: ENDING,
  danger: true,
  command: () => ["volume", "backup", "--off", argument(volume)],
  preview: () => volume.Declared.Backup && <Declared volume={volume} name="x-backup" />,
  async run() {
    await changePolicy(volume, (policy) => ({ ...policy, Backup: null }));
    return `\`${volume.Name}\` is no longer backed up.`;
  },
});

export const endClusterBackups: Action = {
  verb: "Turn off",
  object: `the backups of ${CLUSTER_STATE}`,
  needs: "admin",
  text: ENDING,
  danger: true,
  command: () => ["swarm", "backup", "--off"],
  async run() {
    await v1("delete", "/swarm/backups/policy");
    return `${sentence(CLUSTER_STATE)} is no longer backed up.`;
  },
};
