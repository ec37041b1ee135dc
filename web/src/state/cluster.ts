// The page's copy of the cluster, which the watch keeps current. It stays when the watch breaks, so
// that a cluster without a leader still shows what was known last.

import { ApiError, type V1 } from "../api/client";
import type { Network, Node, Secret, Service, Task } from "../api/docker";
import { follow } from "../api/stream";
import { Observable, throttled } from "../observable";

const RENDER_GAP_MS = 100;
/** The daemon sends a line at least every ten seconds. */
export const SILENCE_MS_MAX = 25_000;

const tables = {
  service: new Map<string, Service>(),
  task: new Map<string, Task>(),
  node: new Map<string, Node>(),
  network: new Map<string, Network>(),
  volume: new Map<string, V1["Volume"]>(),
  secret: new Map<string, Secret>(),
  config: new Map<string, Secret>(),
} satisfies Record<V1["Kind"], unknown>;

/** Tasks are most of the bytes. Their watch begins after that of the rest, which is shown first. */
const WATCHES = {
  objects: ["node", "service", "network", "volume", "secret", "config"],
  tasks: ["task"],
} satisfies Record<string, V1["Kind"][]>;

const loaded = { objects: false, tasks: false };
const errors: { objects?: ApiError; tasks?: ApiError } = {};

export function groupBy<T>(items: Iterable<T>, keyOf: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const key = keyOf(item);
    groups.get(key)?.push(item) ?? groups.set(key, [item]);
  }
  return groups;
}

const snapshot = () => ({
  ...tables,
  loaded,
  error: errors.objects ?? errors.tasks,
  tasksByService: groupBy(tables.task.values(), (task) => task.ServiceID),
  /** Tasks without a node have the empty key. */
  tasksByNode: groupBy(tables.task.values(), (task) => task.NodeID ?? ""),
});

export const cluster = new Observable(snapshot());
const publish = throttled(RENDER_GAP_MS, () => cluster.set(snapshot()));

/** Returns the function that ends the watch. */
export function watchCluster(): () => void {
  let stopTasks: (() => void) | undefined;
  const stopObjects = watch("objects", () => (stopTasks ??= watch("tasks")));
  return () => {
    stopObjects();
    stopTasks?.();
  };
}

function watch(part: keyof typeof WATCHES, onSynced?: () => void) {
  const kinds = WATCHES[part];
  let position: number | undefined;
  let changed = false;
  /** Between `reset` and `synced`: the ids that were sent. All other objects are gone. */
  let sent: Set<string> | undefined;

  const broken = (error: ApiError) => {
    errors[part] = error;
    publish();
  };
  const synced = () => {
    for (const kind of sent ? kinds : []) {
      for (const id of tables[kind].keys()) if (!sent?.has(id)) tables[kind].delete(id);
    }
    if (changed || sent || errors[part]) publish();
    [loaded[part], errors[part], sent, changed] = [true, undefined, undefined, false];
    onSynced?.();
  };
  const line = (line: V1["WatchLine"]) => {
    switch (line.Type) {
      case "reset":
        [sent, position] = [new Set(), undefined];
        return;
      case "synced":
        position = line.Value.Position;
        return synced();
      case "error":
        // The cluster may come back from a backup, where this position means something else.
        position = undefined;
        return broken(new ApiError(503, line.Value.code, line.Value.message));
      case "removed":
        changed = tables[line.Value.Kind].delete(line.Value.ID) || changed;
        return;
      default: {
        const object = line.Value as { ID?: string; Id?: string };
        const id = object.ID ?? object.Id ?? "";
        (tables[line.Type] as Map<string, unknown>).set(id, object);
        sent?.add(id);
        changed = true;
      }
    }
  };
  const call = () => ({ query: { kinds: kinds.join(), since: position } });
  return follow("/watch", call, { line, broken, silenceMsMax: SILENCE_MS_MAX });
}
