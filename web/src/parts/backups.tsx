// How backups stand, for a volume and for the cluster's state.

import type { ComponentChildren as Children } from "preact";
import type { V1 } from "../api/client";
import { bytes, sentence } from "../format";
import { gradedByKind, state } from "../state/objects";
import { type Backups, retentionText, spanText } from "../state/volumes";
import { Badge, code, Prose, When } from "../ui/text";

type Policy = V1["BackupPolicy"] | V1["ClusterBackupPolicy"];

const DAY_MS = 86_400_000;

/** The conditions that tell of a failed backup, restore test or check. */
const FAILED_TRIES: V1["Condition"]["Kind"][] = [
  "backup_late",
  "backup_too_small",
  "rehearsal_failed",
  "cluster_rehearsal_failed",
  "repository_unchecked",
];

interface Attempts {
  /** The time of the last one that has worked. */
  at?: string | null;
  running: string | null;
  failed: V1["FailedBackup"] | null;
  /** More about the one that has worked. */
  detail?: Children;
  /** Leaves out the reason of a failure. */
  brief?: boolean;
}

/** The last backup, restore test or check that has worked, and what has happened since. */
export const Latest = ({ at, running, failed, detail, brief }: Attempts) => (
  <>
    <span class="row">
      {at ? <When time={at} /> : !running && !failed && <span class="muted">None yet</span>}
      {detail && <span class="muted">{detail}</span>}
      {failed && <Badge {...gradedByKind(FAILED_TRIES, "last attempt failed")} />}
      {running && <Badge {...state("busy", "running")} />}
    </span>
    {failed && !brief && <Reason text={failed.Reason} />}
  </>
);

export const Reason = ({ text }: { text: string }) => (
  <p class="reason">
    <Prose text={sentence(text)} />
  </p>
);

export function LastBackup({ of, brief }: { of: Backups; brief?: boolean }) {
  const { LastBackup: made, RunningBackup: running, FailedBackup: failed } = of;
  const detail = !brief && made && bytes(made.SizeBytes);
  return (
    <>
      <Latest at={made?.At} {...{ running, failed, detail, brief }} />
      {!brief && [made?.Warning, made?.Split].map((text) => text && <Reason text={text} />)}
    </>
  );
}

export function LastCheck({ checks }: { checks: Backups["Checks"] }) {
  const { Last, Running, Failed, Missing, Unknown } = checks;
  const result = Last?.Damage ? (
    <Badge {...gradedByKind(["repository_damaged"], "damaged")} />
  ) : (
    "no damage found"
  );
  return (
    <>
      <Latest at={Last?.At} running={Running} failed={Failed} detail={Last && result} />
      {Last?.Damage && <Reason text={Last.Damage} />}
      {Missing && <Reason text={`The repository is missing ${Missing}.`} />}
      {Unknown && <Reason text={`The backup catalog does not list ${Unknown}.`} />}
    </>
  );
}

/** How often something is done. Null stands for the daemon's default, which `usual` describes. */
export const period = (ms: number | null | undefined, usual: string) =>
  ms == null ? usual : ms ? `Every ${spanText(ms)}` : "On demand only";

/** The settings that both kinds of backups have, for `Facts`. */
export function policyFacts(policy: Policy) {
  const [kept, recentMs] = [retentionText(policy), policy.KeepAllForMs ?? DAY_MS];
  const recent = recentMs ? `, and all from the last ${spanText(recentMs)}` : "";
  return {
    // The address of a repository may hold a password.
    Repository: code(policy.To.replace(/\/\/[^/]*:[^/]*@/, "//")),
    Secret: policy.Secret,
    Schedule: policy.Schedule ? code(policy.Schedule) : "On demand only",
    Retention: kept ? sentence(kept + recent) : "All backups",
  };
}
