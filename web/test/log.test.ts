// The colours of a log, the time of a run, and the bounds of a download.

import assert from "node:assert/strict";
import { test } from "node:test";
import { pieces, uncoloured } from "../src/ansi";
import type { V1 } from "../src/api/client";
import type { LogSource } from "../src/api/logs";
import { rangeOfRun } from "../src/range";
import { readFile } from "../src/state/log";

const styles = (line: string) => pieces(line).map(({ text, classes }) => `${classes}:${text}`);

test("colours and styles last until they are reset", () => {
  const line = "a\x1b[1;31mb\x1b[22;44mc\x1b[39;49md\x1b[92me\x1b[mf\n";
  const expected = [":a", "bold fg-red:b", "fg-red bg-blue:c", ":d", "fg-green:e", ":f"];
  assert.deepEqual(styles(line), expected);
});

test("any colour becomes the nearest one that the themes have", () => {
  const colours = {
    "38;5;196": "fg-red",
    "38;5;244": "fg-grey",
    "38;5;21;1": "fg-blue bold",
    "38;2;250;220;0": "fg-yellow",
    "38:2::200:0:220": "fg-magenta",
    "48;2;0;200;210": "bg-cyan",
    "58;5;1": "",
    "4:3": "underline",
  };
  for (const [parameters, classes] of Object.entries(colours)) {
    assert.deepEqual(styles(`\x1b[${parameters}mx`), [`${classes}:x`], parameters);
  }
});

test("no program can hide its text", () => {
  assert.deepEqual(styles("\x1b[8;30;40ma\x1b[97mb"), [":ab"]);
});

test("all other escape sequences are dropped, also those that are cut off", () => {
  const line = "\x1b[2Ja\x1b]8;;http://x\x1b\\b\x1b(Bc\x1b]0;title\x07d\x1b[?25l\x1bce\rf\x1b[3";
  assert.deepEqual(styles(line), [":abcde f"]);
  assert.equal(uncoloured(line), "abcde f");
});

test("a line with countless colours has few pieces, and all of its text", () => {
  const all = pieces("\x1b[31ma\x1b[32mb".repeat(1000));
  assert.equal(all.length, 100);
  assert.equal(all.map((it) => it.text).join(""), "ab".repeat(1000));
});

const at = (seconds: number) => new Date(1000 * seconds).toISOString();

test("a run's range allows for other clocks, but never reaches into another run", () => {
  const run = (Run: number, start: number, end?: number): V1["Run"] => ({
    Run,
    Due: at(start),
    Manual: false,
    State: end ? "completed" : "running",
    StartedAt: at(start),
    EndedAt: end ? at(end) : null,
  });
  const runs = [run(1, 100, 110), run(3, 112, 120), run(4, 500)];
  assert.deepEqual(
    runs.map((it) => rangeOfRun(runs, it)),
    [
      { since: at(90), until: at(112) },
      { since: at(110), until: at(130) },
      { since: at(490), until: undefined },
    ],
  );
});

test("a download stops when it is full, and says what it lacks", async () => {
  let isStopped = false;
  const source: LogSource = (_, reader) => {
    queueMicrotask(() => {
      reader.unreachable("worker2");
      for (let second = 0; second < 100; second++) {
        reader.line({ time: at(second), source: "web.1", text: "\x1b[31mhi\n", kind: "stdout" });
      }
    });
    return () => (isStopped = true);
  };
  const { lines, gaps } = await readFile(source, { search: "" }, 80);
  assert.deepEqual(lines.slice(0, -2), [`${at(0)} web.1 | hi\n`, `${at(1)} web.1 | hi\n`]);
  assert.match(lines.slice(-2).join(""), /^# .*worker2.*\n# The file reached its size limit/);
  assert.deepEqual([gaps.length, isStopped], [2, true]);
});
