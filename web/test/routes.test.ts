// What is said of routes and their requests.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { V1 } from "../src/api/client";
import { newPort, routeName, sumTraffic } from "../src/state/routes";

await test("unanswered requests are errors", () => {
  const Series = [{ Requests: [100], Errors: [1], Unanswered: [10], P95Ms: [1], Total: {} }];
  const sum = sumTraffic({ Times: [0], StepSeconds: 60, Series } as V1["RouteTraffic"]);
  assert.equal(sum.errors, 11);
});

await test("a version with few slow requests does not set the percentile of all", () => {
  const version = (...buckets: [number, number][]) => ({
    Requests: [0],
    Errors: [0],
    P95Ms: [null],
    Total: {},
    Durations: buckets.map(([MaxMs, Requests]) => ({ MaxMs, Requests })),
  });
  const Series = [version([100, 94], [5010, 6]), version([100, 900])];
  const sum = sumTraffic({ Times: [0], StepSeconds: 60, Series } as V1["RouteTraffic"]);
  assert.equal(sum.p95Ms, 100);
});

await test("a pasted address becomes the name of a route", () => {
  assert.deepEqual(["https://a.test/", "http://a.test/b?c", " a.test/b"].map(routeName), [
    "a.test",
    "a.test/b",
    "a.test/b",
  ]);
});

await test("a plan notices that a route gets another port", () => {
  const port = (New: string | null) => newPort({ Field: "Shoal.Routes.a", Old: "a:80", New });
  assert.deepEqual(["a:81,compress", "a:80,forward-auth=b:90", null].map(port), [
    "81",
    undefined,
    undefined,
  ]);
});
