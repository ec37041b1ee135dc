// The names, states and settings of volumes in words, the same on every page.

import type { V1 } from "../api/client";
import { cluster } from "./cluster";
import { graded, nodeName, state, type State, trouble } from "./objects";

type Volume = V1["Volume"];

/** What the backups of a volume and those of the cluster's state have in common. */
export type Backups = Pick<Volume, "RunningBackup" | "LastBackup" | "FailedBackup" | "Checks">;

/** Whether Shoal can copy the data. It can't on shared storage, on a device or in a plugin. */
export const hasLocalData = ({ Shared, Driver, Options }: Volume) =>
  !Shared && ["", "local"].includes(Driver) && !Options.device;

/** A volume from the watch does not say how its node is, but the watch has the node too. */
function primaryState({ NodeState, NodeID }: Volume) {
  const node = cluster.value.node.get(NodeID);
  // A node is unreachable for a moment after each election, so only `down` counts.
  return NodeState ?? (!node ? "removed" : node.Status.State === "down" ? "down" : "ready");
}

/** Whether the volume's primary node is unreachable. */
export const isPrimaryLost = (volume: Volume) => primaryState(volume) !== "ready";

/** Whether the tasks can't get the data, and wait for a failover, a restore or a reset. */
export const lacksData = (volume: Volume) => isPrimaryLost(volume) || volume.AwaitsData;

export const completeCopies = ({ Copies }: Volume) => Copies.filter((it) => it.AsOf);

const DOING = {
  move: "moving",
  conversion: "converting",
  failover: "failing over",
  restore: "restoring",
  reset: "resetting",
  adoption: "adopting data",
} satisfies Record<V1["OperationKind"], string>;

export function volumeState(volume: Volume): State {
  const { ID, NodeState, Operation, Problem, UsedBy } = volume;
  if (Operation) return state("busy", DOING[Operation.Kind]);
  if (isPrimaryLost(volume))
    return graded(volume.NodeID, `node ${primaryState(volume).replace("silent", "unreachable")}`);
  if (volume.AwaitsData) return graded(ID, "no data");
  if (volume.InDoubt) return graded(ID, "conflicting data");
  if (Problem) return trouble(ID) ?? state("idle", "not ready");
  // Only the watch leaves the node's state out, and it leaves out the users too.
  const isUsed = NodeState ? UsedBy.length : volume.BoundSlots.length;
  return trouble(ID) ?? (isUsed ? state("ok", "in use") : state("idle", "unused"));
}

/** What an operation does in each of its steps, in their order. */
export function stepsOf({ Kind, NodeID }: V1["VolumeOperation"]) {
  const node = nodeName(NodeID);
  const staging = {
    move: `Copying the data to ${node}`,
    conversion: "Copying the data into btrfs",
    failover: `Preparing the copy on ${node}`,
    restore: `Downloading the backup to ${node}`,
    reset: `Creating an empty volume on ${node}`,
    adoption: `Preparing the data on ${node}`,
  }[Kind];
  const isCopied = Kind === "move" || Kind === "conversion";
  return {
    staging,
    stopping: "Stopping the tasks that use the volume",
    ...(isCopied && { finishing: "Sending the last changes, and verifying them" }),
    activating: `Activating the data on ${node}`,
  };
}

/** Why the volume is not as its settings ask. */
export const problemsOf = ({ Problem, Shortages, Copies }: Volume) => [
  ...(Problem ? [Problem] : []),
  ...Shortages,
  ...Copies.filter((it) => it.Problem).map(
    (it) => `the copy on ${nodeName(it.NodeID)} is stuck: ${it.Problem}`,
  ),
];

/** The settings that say which backups are kept, each with its flag and its word. */
export const RETENTION = {
  KeepLast: "last",
  KeepHourly: "hourly",
  KeepDaily: "daily",
  KeepWeekly: "weekly",
  KeepMonthly: "monthly",
  KeepYearly: "yearly",
} as const;

export type Retention = { [Key in keyof typeof RETENTION]?: number };

export const RETENTION_KEYS = Object.keys(RETENTION) as (keyof Retention)[];

/** Such as `24 hourly, 7 daily`. It is empty if all backups are kept. */
export const retentionText = (policy: Retention) =>
  RETENTION_KEYS.filter((key) => policy[key])
    .map((key) =>
      key === "KeepLast" ? `the last ${policy[key]}` : `${policy[key]} ${RETENTION[key]}`,
    )
    .join(", ");

/** The id of a snapshot, as short as restic shows it. */
export const snapshotId = (id: string) => id.slice(0, 8);

/** A span of time as a flag takes it, in the largest unit that keeps it exact. */
export function spanFlag(ms: number): string {
  const units = Object.entries({ h: 3_600_000, m: 60_000, s: 1000 });
  const [unit, size] = units.find(([, size]) => ms % size === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}

/** The same for people: `90 s`, `5 min`. */
export const spanText = (ms: number) =>
  spanFlag(ms).replace(/\D+/, (unit) => (unit === "m" ? " min" : ` ${unit}`));
