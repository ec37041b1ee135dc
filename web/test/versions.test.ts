// Where a rollback of a service leads.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { V1 } from "../src/api/client";
import { lastGoodVersion, rollbackTargets } from "../src/state/versions";

/** Each letter is the image of a version, and `x` has failed. */
const history = (images: string) =>
  [...images].map(
    (New, index) =>
      ({
        Version: index + 1,
        Rollout: New === "x" ? "failed" : "completed",
        Changes: index ? [{ Field: "Image", Old: images[index - 1], New }] : null,
      }) as V1["SpecVersion"],
  );

await test("a rollback leads neither to the same spec nor to one that was rolled back", () => {
  const cases = { a: undefined, abc: 2, axa: undefined, aba: undefined, abcb: 1, abxb: 1, abac: 3 };
  for (const [images, expected] of Object.entries(cases)) {
    assert.equal(lastGoodVersion(history(images))?.Version, expected, images);
  }
  assert.match(rollbackTargets(history("aba"))[1]!.warning!, /rolled back/);
});
