// `npm run bench -- SHOAL`, as root: the page with 1,000 services and 10,000 tasks, and with a log
// of 5,000 lines a second. The tasks wait for a node, because one machine can't run so many.

import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { Page } from "playwright-core";
import { Dashboard, see, shoal, test } from "./harness";

const [SERVICES, REPLICAS, ROUNDS] = [1000, 10, 3];
const LOG_SECONDS = 10;
const HOST = "manager1";

const dir = mkdtempSync(`${tmpdir()}/shoal-bench-`);
const program = resolve(process.argv[2] ?? "");
Object.assign(process.env, {
  SHOAL: program,
  SHOAL_PLAYGROUND: `${dir}/pg`,
  HOSTS: `${dir}/pg/hosts`,
});
const playground = (...words: string[]) => execFileSync(program, ["playground", ...words]);

async function median(measure: (round: number) => Promise<number>) {
  const all = [];
  for (let round = 1; round <= ROUNDS; round++) all.push(Math.round(await measure(round)));
  return `${all.sort((a, b) => a - b)[ROUNDS >> 1]} ms (${all.join(", ")})`;
}

/** The time since 1970 at which the page first has an element with this selector and text. */
async function appearance(page: Page, selector: string, text = "") {
  const found = await page.waitForFunction(
    ({ selector, text }) =>
      document.querySelector(selector)?.textContent.includes(text) && Date.now(),
    { selector, text },
  );
  return Number(await found.jsonValue());
}

/** The CPU time of the page's own thread so far, which other work on the machine changes little. */
async function cpuClock(page: Page) {
  const session = await page.context().newCDPSession(page);
  await session.send("Performance.enable", { timeDomain: "threadTicks" });
  return async () => {
    const { metrics } = await session.send("Performance.getMetrics");
    return 1000 * metrics.find((it) => it.name === "TaskDuration")!.value;
  };
}

async function flood(ui: Dashboard) {
  const burst = "seq $((i - 499)) $i | sed 's,$, GET /cart 200 from 203.0.113.7 in 12 ms,'";
  const paced = `i=0; while :; do i=$((i + 500)); sleep 0.1 & ${burst}; wait; done`;
  await shoal(
    HOST,
    "svc",
    "create",
    "-q",
    "--name=flood",
    "--stop-signal=KILL",
    "example/busybox",
    "sh",
    "-c",
    paced,
  );
  await ui.visit("Services", "flood", "Logs");
  const newest = async () => parseInt(await ui.page.locator(".stdout span").last().innerText());
  const [first, startMs] = [await newest(), Date.now()];
  const cpuMs = await cpuClock(ui.page);
  const gaps = await ui.page.evaluate(async (ms) => {
    const gaps = [];
    for (let last = performance.now(), end = last + ms; last < end;) {
      await new Promise(requestAnimationFrame);
      gaps.push(-last + (last = performance.now()));
    }
    return gaps;
  }, 1000 * LOG_SECONDS);
  console.log(`log: CPU of the page: ${Math.round((await cpuMs()) / LOG_SECONDS)} ms a second`);
  const rate = Math.round((1000 * ((await newest()) - first)) / (Date.now() - startMs));
  console.log(`log: ${rate} lines and ${gaps.length / LOG_SECONDS} frames a second`);
  console.log(`log: the longest frame: ${Math.round(Math.max(...gaps))} ms`);
  await shoal(HOST, "svc", "rm", "flood");
}

async function largeCluster({ page }: Dashboard) {
  const deploy = { replicas: REPLICAS, placement: { constraints: ["node.labels.none == 1"] } };
  for (let stack = 0; stack < SERVICES / 50; stack++) {
    const service = { image: "example/busybox", networks: [], deploy };
    const services = Object.fromEntries(Array.from({ length: 50 }, (_, it) => [`s${it}`, service]));
    writeFileSync(`${dir}/stack.json`, JSON.stringify({ services }));
    await shoal(
      HOST,
      "stack",
      "deploy",
      "-d",
      "--resolve-image=never",
      `-c=${dir}/stack.json`,
      `t${stack}`,
    );
  }
  page.setDefaultTimeout(300_000);
  await page.goto(new URL("/#/", page.url()).href);
  const allTasks = "+9,952";
  await see(page, allTasks);
  await see(page, "1,000 problems");

  const cpuMs = await cpuClock(page);
  const load = (selector: string, text?: string) => async () => {
    await pause(1000);
    await page.reload({ waitUntil: "commit" });
    const shownMs = await appearance(page, selector, text);
    console.log(`  CPU of the page until then: ${Math.round(await cpuMs())} ms`);
    return shownMs - (await page.evaluate(() => performance.timeOrigin));
  };
  console.log(`overview with conditions and nodes: ${await median(load(".map .card"))}`);
  console.log(`overview with all tasks: ${await median(load(".waiting", allTasks))}`);
  const change = async (round: number) => {
    await pause(1000);
    const shown = appearance(page, ".map .card", round % 2 ? "Paused" : "Ready");
    const [cpuBeforeMs, startMs] = [await cpuMs(), Date.now()];
    await shoal(HOST, "node", "update", `--availability=${round % 2 ? "pause" : "active"}`, HOST);
    const shownMs = await shown;
    console.log(`  CPU of the page for it: ${Math.round((await cpuMs()) - cpuBeforeMs)} ms`);
    return shownMs - startMs;
  };
  console.log(`from the start of a command until it shows: ${await median(change)}`);
}

await test(async () => {
  try {
    playground("up", "--managers=1", "--workers=0");
    const SHOAL_HOST = `unix://${process.env.HOSTS}/${HOST}/run/shoal.sock`;
    const PATH = `${resolve(program, "..")}:${process.env.PATH}`;
    execFileSync("../examples/image.sh", { env: { ...process.env, SHOAL_HOST, PATH } });
    const ui = await Dashboard.open(HOST);
    for (const step of [flood, largeCluster]) await ui.step(step.name, () => step(ui));
  } finally {
    playground("down");
    rmSync(dir, { recursive: true });
  }
});
