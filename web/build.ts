// Bundles the page into `dist`, compressed as `shoal ui` serves it, and enforces the budget for its
// size.

import { build } from "esbuild";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { gzipSync } from "node:zlib";
import manifest from "./package.json";

/** The most that a browser loads to show the overview, compressed. */
const BUDGET_BYTES = 150_000;

const { outputFiles, metafile } = await build({
  entryPoints: ["src/main.tsx", "src/index.html", "src/icon.svg"],
  loader: { ".html": "copy", ".svg": "copy", ".woff2": "file" },
  outdir: "dist",
  bundle: true,
  splitting: true,
  format: "esm",
  target: "es2023",
  minify: true,
  write: false,
  metafile: true,
});

const licenses = Object.keys(manifest.dependencies).map((name) => {
  const file = readdirSync(`node_modules/${name}`).find((it) => it.startsWith("LICENSE"));
  return `${name}\n\n${readFileSync(`node_modules/${name}/${file}`, "utf8")}`;
});
const files = [...outputFiles, { path: "licenses.txt", contents: licenses.join("\n\n") }].map(
  (file) => ({ name: basename(file.path), bytes: gzipSync(file.contents, { level: 9 }) }),
);

// The loop also visits the files that it adds.
const atOnce = new Set(["main.js", "main.css", "index.html", "icon.svg"]);
for (const name of atOnce) {
  for (const { path, kind } of metafile.outputs[`dist/${name}`]?.imports ?? []) {
    if (kind !== "dynamic-import") atOnce.add(basename(path));
  }
}
const size = files.reduce((sum, it) => sum + (atOnce.has(it.name) ? it.bytes.length : 0), 0);
if (size > BUDGET_BYTES) {
  throw new Error(`the first page has ${size} compressed bytes, and may have ${BUDGET_BYTES}`);
}
rmSync("dist", { recursive: true, force: true });
mkdirSync("dist");
for (const { name, bytes } of files) writeFileSync(`dist/${name}.gz`, bytes);
console.log(`The first page has ${size} of ${BUDGET_BYTES} compressed bytes.`);
