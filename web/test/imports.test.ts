// The directories of `src` are layers, and no file imports itself by way of others.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";

/** From the bottom to the top. */
const LAYERS = ["api", "state", "ui", "actions", "parts", "pages"];

const SOURCES = join(import.meta.dirname, "../src");
const files = readdirSync(SOURCES, { recursive: true, encoding: "utf8" }).filter((it) =>
  /(?<!\.d)\.tsx?$/.test(it),
);

/** By the name of each module, those of its own project that it imports. */
const imports = new Map(
  files.map((file) => {
    const text = readFileSync(join(SOURCES, file), "utf8");
    const paths = Array.from(text.matchAll(/(?:from |import\()"(\.[^"]*)"/g), (it) => it[1]!);
    return [file.replace(/\.tsx?$/, ""), paths.map((it) => join(dirname(file), it))];
  }),
);

await test("a directory imports only from those below it", () => {
  const layer = (module: string) => LAYERS.indexOf(dirname(module));
  const upwards = [...imports]
    .filter(([from]) => layer(from) >= 0)
    .flatMap(([from, all]) => all.filter((to) => layer(to) > layer(from)).map((to) => [from, to]));
  assert.ok(imports.get("pages/overview")?.includes("parts/applications"));
  assert.deepEqual(upwards, []);
});

await test("no files import each other in a circle", () => {
  const cleared = new Set<string>();
  const visit = (module: string, way: string[]) => {
    assert.ok(!way.includes(module), [...way, module].join(" → "));
    if (cleared.has(module)) return;
    for (const next of imports.get(module) ?? []) visit(next, [...way, module]);
    cleared.add(module);
  };
  for (const module of imports.keys()) visit(module, []);
});
