// `npm run picture -- SHOAL`, as root: takes docs/dashboard.png, the overview with examples/shop on
// three hosts. It needs the packages of the tutorial, and a machine that has nothing else to do.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { visit } from "./application";
import { Dashboard, eventually, see, shoal, test } from "./harness";

const HOST = "manager1";
const DOMAIN = "shop.localhost";
/**
 * How long clients come before the picture is taken, so that the charts have something to show.
 */
const VISIT_SECONDS = Number(process.env.VISIT_SECONDS ?? 180);

const repository = fileURLToPath(new URL("../..", import.meta.url));
const program = resolve(process.argv[2] ?? "");
const dir = mkdtempSync(`${tmpdir()}/shoal-picture-`);
const project = `${dir}/shop`;
Object.assign(process.env, {
  SHOAL: program,
  CLIENT: program,
  SHOAL_HOST: `unix://${dir}/pg/hosts/${HOST}/run/shoal.sock`,
  SHOAL_PLAYGROUND: `${dir}/pg`,
  HOSTS: `${dir}/pg/hosts`,
  NETNS: `${dir}/pg/netns`,
});
const playground = (...words: string[]) => execFileSync(program, ["playground", ...words]);
const git = (...words: string[]) => execFileSync("git", ["-C", project, ...words]);

/** Deploys from a git repository, so that the release has a commit. */
async function deployShop() {
  const images = `${repository}examples/compose/images.sh`;
  execFileSync("sh", [images, "python:3.15-slim", "postgres:17"]);
  cpSync(`${repository}examples/shop`, project, { recursive: true });
  writeFileSync(
    `${project}/.env`,
    `DOMAIN=${DOMAIN}\nDB_PASSWORD=one\nBACKUP_PASSWORD=two\nBACKUP_TO=${dir}/backups\n`,
  );
  git("init", "--initial-branch=main");
  git("add", ".");
  git("-c", "user.name=Anna", "-c", "user.email=anna@example.com", "commit", "-m", "Open the shop");
  await shoal(HOST, "deploy", "-c", `${project}/compose.yaml`);
}

/** Between 2 and 10 requests a second, in slow waves. */
async function sendRequests() {
  for (let second = 0; second < VISIT_SECONDS; second++) {
    const count = Math.round(6 + 3 * Math.sin(second / 170) + Math.sin(second / 40));
    const [statuses] = await Promise.all([visit(DOMAIN, "/", count), pause(1000)]);
    assert.deepEqual(new Set(statuses), new Set([200]));
  }
}

await test(async () => {
  playground("up", "--managers=3", "--workers=0");
  try {
    await deployShop();
    await eventually([200], () => visit(DOMAIN));
    await shoal(HOST, "svc", "run-now", "shop_report");
    // The cluster creates and verifies the first backup automatically.
    const { page } = await Dashboard.open(HOST);
    await see(page, /Verified/);
    await sendRequests();
    // This fails if anything is wrong with the cluster.
    await shoal(HOST, "status");
    await eventually(0, () => page.locator(".skeleton").count());
    await page.screenshot({ path: `${repository}docs/dashboard.png` });
  } finally {
    playground("down");
    rmSync(dir, { recursive: true });
  }
});
