// Waits for the end of the work that a request has begun on a volume or on the cluster's backups.
// The leader does that work, and nothing depends on the waiting.

import { ApiError, v1, type V1 } from "../api/client";
import { bytes, latency, sentence } from "../format";
import { nodeName } from "../state/objects";
import { type Backups, snapshotId, stepsOf } from "../state/volumes";
import type { Outcome, Report } from "../ui/action";

type Volume = V1["Volume"];

const PAUSE_MS = { first: 200, longest: 3000 };
/** For this long, the waiting outlasts a cluster without a leader or a restart of the daemon. */
const NO_ANSWER_MS_MAX = 120_000;

/** 25 digits of base 36 that begin with a decimal one. With it, a repeated request counts once. */
export const newId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(25)), (byte, index) =>
    (byte % (index ? 36 : 10)).toString(36),
  ).join("");

export type Read<T> = () => Promise<T>;

export const readVolume = (id: string) => () => v1("get", "/volumes/{name}", { name: id });

/** Reads until `check` returns something or throws. */
export async function until<T, End>(read: Read<T>, check: (now: T) => End | undefined) {
  let answeredMs = Date.now();
  const forgive = (error: unknown) => {
    const isPassing = error instanceof ApiError && (!error.status || error.status >= 500);
    if (!isPassing) throw error;
    if (Date.now() - answeredMs < NO_ANSWER_MS_MAX) return undefined;
    throw new Error(
      `The result is unknown, and the operation may still be running: ${error.message}`,
    );
  };
  for (let pauseMs = PAUSE_MS.first; ; pauseMs = Math.min(1.2 * pauseMs, PAUSE_MS.longest)) {
    const now = await read().catch(forgive);
    if (now !== undefined) {
      answeredMs = Date.now();
      const end = check(now);
      if (end !== undefined) return end;
    }
    await new Promise((resume) => setTimeout(resume, pauseMs));
  }
}

/** Several outcomes as one, with further warnings. */
export const joined = (outcomes: Outcome[], warnings: string[] = []): Outcome => ({
  text: outcomes.map((it) => it.text).join("\n"),
  warnings: [...outcomes.flatMap((it) => it.warnings ?? []), ...warnings],
});

/** Waits for all, and fails with the reasons of all that have failed. */
export async function allOutcomes(outcomes: Promise<Outcome>[]) {
  const ends = await Promise.allSettled(outcomes);
  const reasons = ends.flatMap((it) =>
    it.status === "rejected" ? (it.reason as Error).message : [],
  );
  if (reasons.length) throw new Error(reasons.join("\n"));
  return Promise.all(outcomes);
}

/** `what` names that which is backed up. */
export const backupOutcome = (read: Read<Backups>, id: string, what: string) =>
  until(read, ({ RunningBackup, LastBackup: made, FailedBackup: failed }): Outcome | undefined => {
    if (made?.ID === id) {
      const pause = made.PauseMs ? ` Its tasks were paused for ${latency(made.PauseMs)}.` : "";
      const split = `the backup of ${what} was not captured at the same instant as the task's other volumes`;
      return {
        text: `${sentence(what)} is backed up as snapshot ${snapshotId(made.Snapshot)}, with ${bytes(made.SizeBytes)} of data.${pause}`,
        warnings: [made.Warning, made.Split && `${split}: ${made.Split}`],
      };
    }
    if (RunningBackup === id) return undefined;
    const why =
      failed?.ID === id
        ? failed.Reason
        : "it was superseded by another backup or by a change of settings";
    throw new Error(`The backup of ${what} failed: ${why}`);
  });

/** Says how the last check has ended, and throws unless the repository is intact. */
export function checkResult(checks: V1["RepositoryChecks"], what: string) {
  const { Last, Failed, Missing, Unknown } = checks;
  if (Failed) throw new Error(`The check of the repository of ${what} failed: ${Failed.Reason}`);
  if (!Last) throw new Error(`The check was cancelled, because the settings of ${what} changed.`);
  if (Last.Damage) throw new Error(`The repository of ${what} is damaged: ${Last.Damage}`);
  if (Missing) throw new Error(`The repository of ${what} is missing ${Missing}.`);
  if (Unknown) throw new Error(`The backup catalog does not list ${Unknown} of ${what}.`);
  return `The repository of ${what} is intact. No data is missing, and part ${Last.Part} of ${Last.Parts} was read.`;
}

const RESULTS = {
  move: "is now on",
  conversion: "is converted on",
  failover: "is now on",
  restore: "is restored on",
  reset: "is now empty, on",
  adoption: "now has the selected data, on",
} satisfies Record<V1["OperationKind"], string>;

export function reportStep({ Name, Operation, Problem }: Volume, report: Report) {
  const step = Operation && (stepsOf(Operation)[Operation.Step] ?? "Finishing");
  if (step) report(`\`${Name}\`: ${step}${Problem ? `, but ${Problem}` : ""}.`);
}

export const operationOutcome = (volumeId: string, id: string, report: Report) =>
  until(readVolume(volumeId), (volume): Outcome | undefined => {
    const { Name, NodeID, LastOperation: ended } = volume;
    if (ended?.ID === id) {
      const left = volume.AwaitsData ? "The volume has no data." : "The volume is unchanged.";
      if (ended.Error) {
        throw new Error(`The ${ended.Kind} of \`${Name}\` failed: ${ended.Error}\n${left}`);
      }
      const starts = volume.UsedBy.length ? " Its tasks are starting again." : "";
      return { text: `\`${Name}\` ${RESULTS[ended.Kind]} ${nodeName(NodeID)}.${starts}` };
    }
    if (volume.Operation?.ID !== id) {
      throw new Error(`Another operation on \`${Name}\` has superseded this one.`);
    }
    reportStep(volume, report);
  });

/** Follows an operation, and those on other volumes that the leader has begun with it. */
export async function groupOutcome(volumeId: string, id: string, report: Report) {
  const volumes = await until(
    () => v1("get", "/volumes"),
    (all) => all,
  );
  const latest = (volume: Volume) => volume.Operation ?? volume.LastOperation;
  const began = volumes.map(latest).find((it) => it?.ID === id)?.StartedAt;
  const others = volumes.filter(
    (it) => it.ID !== volumeId && began && latest(it)?.StartedAt === began,
  );
  const outcomes = others.map((it) => operationOutcome(it.ID, latest(it)!.ID, report));
  return joined(await allOutcomes([operationOutcome(volumeId, id, report), ...outcomes]));
}
