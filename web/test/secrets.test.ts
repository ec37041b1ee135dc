// Which version of a secret a service has.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Secret, Service } from "../src/api/docker";
import { olderVersion } from "../src/state/secrets";

await test("a service is behind unless the file changes in its running tasks", () => {
  const older = (key: number, Labels = {}) =>
    olderVersion(
      {
        Spec: { Mode: { Replicated: {} }, Labels: {} },
        Shoal: { Revisions: { key } },
      } as unknown as Service,
      { ID: "key", Spec: { Labels }, Shoal: { Revision: 2 } } as Secret,
    );
  assert.deepEqual(
    [older(1), older(2), older(1, { "shoal.on-change": "none" })],
    [1, undefined, undefined],
  );
});
