// The page's copy of the cluster, against a scripted web socket and in simulated time.

import assert from "node:assert/strict";
import { afterEach, beforeEach, mock, test } from "node:test";
import { SILENCE_MS_MAX, cluster, watchCluster } from "../src/state/cluster";

/** Longer than any pause before a new connection. */
const RETRY_MS = 5000;
/** Longer than the page waits before it shows a change. */
const RENDER_MS = 200;

class FakeSocket {
  static all: FakeSocket[] = [];
  onmessage: ((event: { data: string | ArrayBuffer }) => void) | null = null;
  onclose: (() => void) | null = null;
  isClosed = false;
  readonly query: URLSearchParams;

  constructor(url: string) {
    this.query = new URL(url).searchParams;
    FakeSocket.all.push(this);
  }

  close() {
    this.isClosed = true;
  }

  receiveBytes(bytes: Uint8Array) {
    this.onmessage?.({ data: bytes.slice().buffer });
  }

  /** Delivers lines of the watch, and lets the page show them. */
  receive(...lines: object[]) {
    this.receiveBytes(encode(lines));
    pass(RENDER_MS);
  }

  /** Breaks the connection, and waits until the page has made the next one. */
  drop() {
    this.onclose?.();
    pass(RETRY_MS);
  }
}

const encode = (lines: object[]) =>
  new TextEncoder().encode(lines.map((line) => `${JSON.stringify(line)}\n`).join(""));

const reset = { Type: "reset" };
const synced = (position: number) => ({ Type: "synced", Value: { Position: position } });
const service = (id: string, name = id) => ({
  Type: "service",
  Value: { ID: id, Spec: { Name: name } },
});
const task = (id: string, serviceId: string, nodeId?: string) => ({
  Type: "task",
  Value: { ID: id, ServiceID: serviceId, NodeID: nodeId },
});
const removed = (kind: string, id: string) => ({ Type: "removed", Value: { Kind: kind, ID: id } });

let nowMs = 0;
function pass(ms: number) {
  nowMs += ms;
  mock.timers.tick(ms);
}

/** The newest connection of the watch for tasks, or of that for all other objects. */
function socket(part: "objects" | "tasks"): FakeSocket {
  const isForTasks = (candidate: FakeSocket) => candidate.query.get("kinds") === "task";
  const found = FakeSocket.all.findLast((each) => isForTasks(each) === (part === "tasks"));
  assert.ok(found, `nobody watches the ${part}`);
  return found;
}

const serviceIds = () => [...cluster.value.service.keys()];

Object.assign(globalThis, {
  WebSocket: FakeSocket,
  location: { host: "dashboard.test" },
  fetch: () => Promise.resolve(new Response()),
});
Object.defineProperty(globalThis, "localStorage", { value: { getItem: () => "token" } });
mock.timers.enable({ apis: ["setTimeout", "Date"] });
mock.method(performance, "now", () => nowMs);

let stop: () => void;
beforeEach(() => {
  FakeSocket.all = [];
  stop = watchCluster();
});
afterEach(() => stop());

test("objects appear, change and go", () => {
  socket("objects").receive(reset, service("a"), service("b"), synced(1));
  assert.deepEqual(serviceIds(), ["a", "b"]);
  assert.ok(cluster.value.loaded.objects);

  socket("objects").receive(service("a", "renamed"), removed("service", "b"), synced(2));
  assert.deepEqual(serviceIds(), ["a"]);
  assert.equal(cluster.value.service.get("a")?.Spec.Name, "renamed");
});

test("a network is found by its id, which Docker spells differently", () => {
  socket("objects").receive(reset, { Type: "network", Value: { Id: "n" } }, synced(1));
  assert.deepEqual([...cluster.value.network.keys()], ["n"]);
});

test("tasks are watched once, after the other objects have arrived", () => {
  socket("objects").receive(reset, service("a"));
  assert.equal(FakeSocket.all.length, 1);
  socket("objects").receive(synced(1), synced(2));
  assert.equal(FakeSocket.all.length, 2);

  socket("tasks").receive(reset, task("placed", "a", "n1"), task("pending", "a"), synced(2));
  const { tasksByService, tasksByNode } = cluster.value;
  assert.equal(tasksByService.get("a")?.length, 2);
  assert.equal(tasksByNode.get("n1")?.[0]?.ID, "placed");
  assert.equal(tasksByNode.get("")?.[0]?.ID, "pending");
  assert.deepEqual(serviceIds(), ["a"], "the reset of the tasks leaves the services alone");
});

test("a heartbeat without a change renders nothing", () => {
  socket("objects").receive(reset, service("a"), synced(1));
  const shown = cluster.value;
  socket("objects").receive(synced(1));
  assert.equal(cluster.value, shown);
  socket("objects").receive(service("b"), synced(2));
  assert.notEqual(cluster.value, shown);
});

test("a broken watch keeps its objects, and resumes at its position", () => {
  socket("objects").receive(reset, service("a"), synced(7));
  socket("objects").drop();
  assert.equal(cluster.value.error?.code, "unavailable");
  assert.deepEqual(serviceIds(), ["a"]);
  assert.equal(socket("objects").query.get("since"), "7");

  socket("objects").receive(synced(7));
  assert.equal(cluster.value.error, undefined);
  assert.deepEqual(serviceIds(), ["a"]);
});

test("after a reset, what was not sent again goes only when the list is complete", () => {
  socket("objects").receive(reset, service("old"), service("kept"), synced(1));
  socket("objects").receive(reset, service("kept"));
  assert.deepEqual(serviceIds().sort(), ["kept", "old"]);
  socket("objects").receive(synced(9));
  assert.deepEqual(serviceIds(), ["kept"]);
});

test("a watch that breaks in the middle of a list starts over", () => {
  socket("objects").receive(reset, synced(3), reset, service("a"));
  socket("objects").drop();
  assert.equal(socket("objects").query.get("since"), null);
});

test("an error of the cluster is shown, and the position is forgotten", () => {
  const error = { Type: "error", Value: { code: "no_leader", message: "there is no leader" } };
  socket("objects").receive(reset, synced(3), error);
  assert.equal(cluster.value.error?.message, "there is no leader");
  socket("objects").drop();
  assert.equal(socket("objects").query.get("since"), null);
});

test("a connection that stops responding is replaced", () => {
  const first = socket("objects");
  pass(SILENCE_MS_MAX - 1);
  first.receive(reset);
  assert.ok(!first.isClosed, "each line starts the wait again");

  pass(SILENCE_MS_MAX);
  assert.ok(first.isClosed);
  pass(RETRY_MS);
  assert.notEqual(socket("objects"), first);
  assert.match(cluster.value.error?.message ?? "", /stopped responding/);
});

test("lines may be cut at any byte, also inside a character", () => {
  for (const byte of encode([reset, service("a", "größe"), synced(1)])) {
    socket("objects").receiveBytes(Uint8Array.of(byte));
  }
  pass(RENDER_MS);
  assert.equal(cluster.value.service.get("a")?.Spec.Name, "größe");
});

test("ending the watch closes both connections for good", () => {
  socket("objects").receive(reset, synced(1));
  stop();
  pass(SILENCE_MS_MAX);
  pass(RETRY_MS);
  assert.deepEqual(
    FakeSocket.all.map((each) => each.isClosed),
    [true, true],
  );
});
