// The impact of losing each node. The leader simulates each one, so the page asks
// sparingly.

import { hasRole, v1, type V1 } from "../api/client";
import type { Node } from "../api/docker";
import { sentence, sortedBy } from "../format";
import { cluster } from "./cluster";
import { type Loading, useLoad } from "./load";
import { nodeName, type State, state, urgency } from "./objects";

/** One round asks about at most this many nodes, and begins no question after this time. */
const NODES_MAX = 12;
const ROUND_MS_MAX = 10_000;
/**
 * The rest after a round is this many times as long as the round, so that the leader has time for
 * other work.
 */
const REST_FACTOR = 10;
const EVERY_MS = 15_000;

/** By the ids of the nodes. A node that was not asked about is missing. */
type Losses = Map<string, V1["NodeLoss"]>;

/** It outlives a page, so that going back and forth costs nothing. */
let last: { losses: Losses; restsUntilMs: number } | undefined;

/** The leader has no answer for a node that is down already. */
export const canFail = (node: Node) => node.Status.State === "ready";

/** Managers and nodes with data come first, because their loss costs most. */
function chosenNodes() {
  const { node, volume } = cluster.value;
  const primaries = new Set(Array.from(volume.values(), (it) => it.NodeID));
  const weight = (it: Node) => +primaries.has(it.ID) + +!!it.ManagerStatus;
  return sortedBy([...node.values()].filter(canFail), (it) => nodeName(it.ID))
    .sort((a, b) => weight(b) - weight(a))
    .slice(0, NODES_MAX);
}

async function round(signal: AbortSignal): Promise<Losses> {
  const startMs = Date.now();
  if (last && startMs < last.restsUntilMs) return last.losses;
  const losses: Losses = new Map();
  for (const { ID } of chosenNodes()) {
    if (Date.now() - startMs > ROUND_MS_MAX) break;
    losses.set(ID, await v1("get", "/nodes/{name}/what-if", { name: ID, signal }));
  }
  last = { losses, restsUntilMs: Date.now() + REST_FACTOR * (Date.now() - startMs) };
  return losses;
}

/** Only admins may ask. For everybody else the answer is empty. */
export function useNodeLosses(): Loading<Losses> {
  const living = [...cluster.use().node.values()].filter(canFail).length;
  const load = async (signal: AbortSignal): Promise<Losses> =>
    hasRole("admin") ? round(signal) : new Map();
  return useLoad("", load, { on: [living], everyMs: EVERY_MS, noRetry: true });
}

/** One consequence of a node's failure. Its label says it in a few words. */
export interface Cost extends State {
  /** A sentence, with names in backticks. */
  text: string;
  /** Set if it is about a volume. */
  volume?: V1["LostVolume"];
}

function volumeCost(volume: V1["LostVolume"]): Cost {
  const cost = (tone: State["tone"], label: string, what: string) => ({
    ...state(tone, label),
    text: `The volume \`${volume.Name}\` ${what}.`,
    volume,
  });
  if (volume.FailoverNode) {
    return cost(
      "ok",
      "would fail over",
      `would fail over to \`${volume.FailoverNode}\` automatically`,
    );
  }
  if (volume.CopyNode)
    return cost("warn", "would need a failover", "would be unavailable until you fail it over");
  if (volume.BackupAt)
    return cost("warn", "would need a restore", "would be unavailable until you restore it");
  return cost(
    "bad",
    "would lose data",
    "would be lost, because it has no standby copy and no backup",
  );
}

function serviceCost({ Name, Tasks, ServingMin }: V1["ServicePlan"]): Cost[] {
  const has = (step: V1["TaskStep"]) => Tasks.some((it) => it.Step === step);
  const cost = (tone: State["tone"], label: string, what: string) => [
    { ...state(tone, label), text: `\`${Name}\` ${what}.` },
  ];
  if (ServingMin !== 0) {
    return has("wait")
      ? cost("warn", "fewer replicas", "would keep running with fewer replicas")
      : [];
  }
  if (!has("move")) return [];
  const rest = has("wait") ? "some of its replicas have" : "it has";
  return cost("warn", "short outage", `would be down until ${rest} started on another node`);
}

/** One sentence for all services that would not start anywhere else. */
function lastingOutage(services: V1["ServicePlan"][]): Cost[] {
  const names = services
    .filter((it) => it.ServingMin === 0 && !it.Tasks.some((task) => task.Step === "move"))
    .map((it) => `\`${it.Name}\``);
  const text = `${names.join(", ")} would go down, and stay down.`;
  return names.length ? [{ ...state("bad", "extended outage"), text }] : [];
}

function stateCost({ StateBackupAt }: V1["NodeLoss"]): Cost {
  const what = "The cluster's stacks, secrets, certificates, users and built images";
  return StateBackupAt
    ? { ...state("warn", "would need a restore"), text: `${what} would need a restore.` }
    : { ...state("bad", "would lose data"), text: `${what} would be lost: they have no backup.` };
}

/** The gravest first, and among equals the data before the services. */
export function costs(loss: V1["NodeLoss"]): Cost[] {
  const cause =
    loss.Managers === 1
      ? "It is the only manager"
      : `Only ${loss.ManagersLeft} of ${loss.Managers} managers would be left`;
  const quorum = {
    ...state("bad", "no leader"),
    text: loss.OnlyNode
      ? "It is the only node, so nothing would run until it is back or replaced."
      : `${cause}, so nothing could be deployed, and no lost task would be replaced.`,
  };
  const shortages = loss.Services.filter((it) => it.Shortage).map(({ Name }) => ({
    ...state("warn", "low memory"),
    text: `\`${Name}\` would start on a node with too little free memory.`,
  }));
  return [
    ...loss.Volumes.map(volumeCost),
    ...loss.OtherData.map((data) => ({
      ...state("bad", "would lose data"),
      text: `You would lose ${data}.`,
    })),
    ...(loss.OnlyManager ? [stateCost(loss)] : []),
    ...lastingOutage(loss.Services),
    ...loss.Services.flatMap(serviceCost),
    ...loss.Sites.map((host) => ({
      ...state(loss.KeepsQuorum ? "warn" : "bad", "outage"),
      text: `The site \`${host}\` would go down.`,
    })),
    ...(loss.Records ?? []).map((it) => ({
      ...state("warn", "DNS change needed"),
      text: sentence(it),
    })),
    ...shortages,
    ...(loss.KeepsQuorum ? [] : [quorum]),
  ].sort((a, b) => urgency(a) - urgency(b));
}

export const HARMLESS: Cost = {
  ...state("ok", "services keep running"),
  text: "No service would lose all its replicas, and no volume has its data here.",
};
