// The rows and lines of a stack's picture.

import assert from "node:assert/strict";
import { test } from "node:test";
import { arrange, linesBetween } from "../src/state/stack-graph";

const graph = (all: Record<string, string[]>) => new Map(Object.entries(all));

test("a service is below all that depend on it, and lines that overlap have their own tracks", () => {
  const all = graph({ web: ["db", "migrate"], db: [], migrate: ["db"], report: ["db", "gone"] });
  const rows = arrange(all);
  assert.deepEqual(rows, ["web", "migrate", "report", "db"]);
  assert.deepEqual(linesBetween(rows, all), [
    { from: [0], to: 1, track: 0 },
    { from: [0, 1, 2], to: 3, track: 1 },
  ]);
});

test("a chain needs one track, and a circle loses no service", () => {
  const chain = graph({ a: ["b"], b: ["c"], c: [] });
  const tracks = linesBetween(arrange(chain), chain).map((it) => it.track);
  assert.deepEqual(tracks, [0, 0]);
  assert.deepEqual(arrange(graph({ a: ["b"], b: ["a"] })), ["a", "b"]);
});
