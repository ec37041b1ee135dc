// What can be done to a volume and to the cluster's backups without replacing any data.

import { hasRole, toChange, v1, type V1 } from "../api/client";
import { latency } from "../format";
import { go } from "../state/address";
import { nodeName } from "../state/objects";
import { snapshotId } from "../state/volumes";
import type { Action, Report } from "../ui/action";
import {
  allOutcomes,
  backupOutcome,
  checkResult,
  joined,
  newId,
  readVolume,
  until,
} from "./outcome";

type Volume = V1["Volume"];

export const CLUSTER_STATE = "the cluster's state";

export const toChangeVolume = ({ Stack }: Volume) => toChange(Stack);

/** How a command names the volume. Several nodes may have one of the same name. */
export const argument = ({ Name, NodeID }: Volume) => `${Name}@${nodeName(NodeID)}`;

/** Backs up the volume and those that the leader takes along, and waits for all of them. */
export async function makeBackup({ ID, Name }: Volume, report: Report) {
  // A request replaces a backup that is running, and so would throw its work away.
  const { Together } = await until(readVolume(ID), (now) => {
    if (!now.RunningBackup) return now;
    report("Waiting for the backup that is already running.");
  });
  const id = newId();
  await v1("post", "/volumes/{name}/backups", { name: ID, body: { ID: id } });
  report(`Backing up \`${Name}\`.`);
  const others = await Promise.all(Together.map((other) => readVolume(other)()));
  const along = others.filter((it) =>
    [it.RunningBackup, it.LastBackup?.ID, it.FailedBackup?.ID].includes(id),
  );
  const all = [{ ID, Name }, ...along];
  return allOutcomes(all.map((it) => backupOutcome(readVolume(it.ID), id, `\`${it.Name}\``)));
}

export const backUp = (volume: Volume): Action => ({
  verb: "Back up",
  object: volume.Name,
  needs: toChangeVolume(volume),
  text: volume.Together.length
    ? "The other volumes that its task writes are backed up at the same instant. The task may be paused for a moment."
    : "Its tasks keep running, but may be paused for a moment.",
  command: () => ["volume", "backup", argument(volume)],
  run: async (_, report) => joined(await makeBackup(volume, report)),
});

export const testRestore = (volume: Volume): Action => ({
  verb: "Test restore",
  object: `of ${volume.Name}`,
  needs: toChangeVolume(volume),
  text: "The newest backup is restored into a temporary volume, and checked there with your test command. The running tasks and their data are not touched.",
  command: () => ["volume", "verify", argument(volume)],
  async run(_, report) {
    const id = newId();
    await v1("post", "/volumes/{name}/rehearsals", { name: volume.ID, body: { ID: id } });
    report("Restoring the newest backup, and testing it.");
    return until(readVolume(volume.ID), (now) => {
      const { LastRehearsal: passed, FailedRehearsal: failed } = now;
      if (passed?.ID === id) {
        return `Snapshot ${snapshotId(passed.Snapshot)} of \`${now.Name}\` was restored on ${passed.Node} and passed the test, in ${latency(passed.TookMs)}.`;
      }
      if (now.RunningRehearsal === id) return undefined;
      const why =
        failed?.ID === id
          ? failed.Reason
          : "it was superseded by another test or by a change of settings";
      throw new Error(`The restore test of \`${now.Name}\` failed: ${why}`);
    });
  },
});

export const checkRepository = (volume: Volume): Action => ({
  verb: "Check",
  object: `the repository of ${volume.Name}`,
  needs: toChangeVolume(volume),
  text: "This looks for missing files in all backups, and reads a part of their data. It changes nothing.",
  command: () => ["volume", "backup", "--check", argument(volume)],
  async run(_, report) {
    const id = newId();
    await v1("post", "/volumes/{name}/checks", { name: volume.ID, body: { ID: id } });
    report("Checking the repository.");
    return until(readVolume(volume.ID), ({ Checks, Name }) =>
      Checks.Running && Checks.Last?.ID !== id ? undefined : checkResult(Checks, `\`${Name}\``),
    );
  },
});

export const acknowledge = (volume: Volume): Action => ({
  verb: "Acknowledge",
  object: `the failover of ${volume.Name}`,
  needs: toChangeVolume(volume),
  text: "This dismisses the notice. The previous primary node may have writes that the standby copy was missing. Its data is retained until you remove it.",
  command: () => ["volume", "acknowledge", argument(volume)],
  async run() {
    await v1("post", "/volumes/{name}/acknowledge", { name: volume.ID });
    return `The failover of \`${volume.Name}\` is acknowledged.`;
  },
});

/** Aborts the operation, or else the backup and the check. */
export function abortOperation(volume: Volume): Action {
  const what = volume.Operation?.Kind ?? (volume.RunningBackup ? "backup" : "check");
  return {
    verb: "Abort",
    object: `the ${what} of ${volume.Name}`,
    needs: toChangeVolume(volume),
    text: "The volume is left unchanged.",
    danger: true,
    command: () => ["volume", "cancel", argument(volume)],
    async run() {
      await v1("delete", "/volumes/{name}/operation", { name: volume.ID });
      return `The ${what} of \`${volume.Name}\` is cancelled.`;
    },
  };
}

export function forgetVolume(volume: Volume): Action {
  const { ID, Name, NodeID, Driver, Options } = volume;
  const isPlain = ["", "local"].includes(Driver) && !Object.keys(Options).length;
  const rest = hasRole("admin")
    ? "where you can delete it on the Disk tab"
    : "where an admin can delete it";
  return {
    verb: "Remove",
    object: `the volume ${Name}`,
    needs: isPlain ? toChangeVolume(volume) : "admin",
    text: `The volume is no longer backed up, and its standby copies are deleted. The data stays on ${nodeName(NodeID)}, ${rest}.`,
    danger: true,
    command: () => ["volume", "rm", "--cluster", argument(volume)],
    async run() {
      await v1("delete", "/volumes/{name}", { name: ID });
      go("volumes");
      return `The volume \`${Name}\` was removed from the cluster.`;
    },
  };
}

export const readClusterBackups = () => v1("get", "/swarm/backups");

export async function makeClusterBackup(report: Report) {
  const id = newId();
  await v1("post", "/swarm/backups", { body: { ID: id } });
  report(`Backing up ${CLUSTER_STATE}.`);
  return [await backupOutcome(readClusterBackups, id, CLUSTER_STATE)];
}

export const backUpCluster: Action = {
  verb: "Back up",
  object: CLUSTER_STATE,
  needs: "admin",
  command: () => ["swarm", "backup"],
  run: async (_, report) => joined(await makeClusterBackup(report)),
};

export const checkCluster: Action = {
  verb: "Check",
  object: `the backups of ${CLUSTER_STATE}`,
  needs: "admin",
  text: "This checks the repository, and reads the last backup as a restore would. It changes nothing.",
  command: () => ["swarm", "backup", "--check"],
  async run(_, report) {
    await v1("post", "/swarm/backups/checks", { body: { ID: newId() } });
    report("Checking the repository, and reading the last backup.");
    return until(readClusterBackups, ({ Checks, RunningRehearsal, FailedRehearsal: failed }) => {
      if (Checks.Running || RunningRehearsal) return undefined;
      const result = checkResult(Checks, CLUSTER_STATE);
      if (failed) throw new Error(`The last backup could not be read back: ${failed.Reason}`);
      return `${result} The last backup was read back, and the state in it is valid.`;
    });
  },
};
