// Reads what an application has written and what has happened to it: logs, the runs of a job, and
// events.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { deploy } from "../application";
import { type Dashboard, eventually, HOSTILE, see, shoal } from "../harness";

/** More than the page asks of one container. */
const FLOOD_LINES = 1500;

const FILE = String.raw`
x-base: &base { image: busybox, init: true, stop_grace_period: 1s }
services:
  web:
    <<: *base
    command:
      - sh
      - -c
      - |
        printf '\033[32mINFO\033[0m listening on \033[1m:80\033[0m\033[2J\n'
        printf '\033[33mWARN\033[0m a slow query \033[2m(840 ms)\033[0m\n' >&2
        printf '\033[97;41m ERROR \033[0m \033[38;5;196mthe card was declined\033[0m\n'
        echo '${HOSTILE}'
        echo 'GET /health 200 "shoal-probe"'
        exec sleep 999
  queue:
    <<: *base
    command: [sh, -c, "seq ${FLOOD_LINES} | sed 's/^/order /'; exec sleep 999"]
  report:
    <<: *base
    command: [sh, -c, 'echo "report of $$TASK" >&2; exit $$CODE']
    environment: { TASK: "{{.Task.ID}}", CODE: "0" }
    deploy:
      mode: replicated-job
      restart_policy: { condition: none }
      labels: { shoal.schedule: "30 2 29 2 *", shoal.time-zone: Europe/Berlin }
`;

const logOf = (ui: Dashboard) => ui.page.getByRole("group", { name: "Log", exact: true });

async function download(ui: Dashboard) {
  const saved = ui.page.waitForEvent("download");
  await ui.page.getByRole("button", { name: "Download" }).click();
  return readFileSync(await (await saved).path(), "utf8")
    .trimEnd()
    .split("\n");
}

async function ofStack(ui: Dashboard) {
  const { page } = ui;
  const log = logOf(ui);
  await ui.visit("Stacks", "diary", "Logs");
  await page.getByLabel("Service", { exact: true }).selectOption("diary_web");
  await see(log.locator(".fg-green"), "INFO");
  await see(log, /^INFO listening on :80$/);
  await see(log.locator(".stderr:not(.bad)"), "a slow query");
  await log.getByText(HOSTILE, { exact: true }).waitFor();
  assert.equal(await log.getByText("order").count(), 0);
  await page.getByLabel("Show health checks").waitFor();
  assert.equal(await log.getByText("GET /health").count(), 0);
  await ui.checkView("logs-colours");
  await page.getByLabel("Show health checks").check();
  await see(log, "GET /health");

  await page.getByLabel("Service", { exact: true }).selectOption("diary_queue");
  await see(log, `order ${FLOOD_LINES}`);
  const told = await shoal("manager1", "svc", "logs", "--raw", "diary_queue");
  const saved = (await download(ui)).map((line) => line.split(" | ")[1]);
  assert.equal(saved.length, FLOOD_LINES);
  assert.deepEqual(saved, told.split("\n"));

  await page.getByLabel("Search the log").fill("ORDER 149");
  await eventually(11, () => log.locator("mark").count());
  assert.equal((await download(ui)).length, 11);
  await page.getByLabel("Search the log").fill("");
  await page.getByLabel("Time range").selectOption("Custom range");
  await page.getByLabel("From", { exact: true }).fill("2020-01-01T00:00");
  await page.getByLabel("To", { exact: true }).fill("2020-01-02T00:00");
  await see(log, "No output in this time range");
  await ui.checkView("logs-range");
  await page.getByLabel("Time range").selectOption("Last 15 minutes");
  await see(log, `order ${FLOOD_LINES}`);
}

async function ofJob(ui: Dashboard) {
  const log = logOf(ui);
  const job = ui.row("diary_report");
  await ui.visit("Jobs");
  await see(job, "Europe/Berlin");
  await ui.act("Run diary_report now", "svc run-now diary_report");
  await see(job, "Completed");
  const first = await shoal("manager1", "svc", "ps", "-q", "--no-trunc", "diary_report");
  await shoal("manager1", "svc", "update", "-d", "--env-add", "CODE=3", "diary_report");
  await ui.act("Run diary_report now", "svc run-now diary_report");
  await see(job, "Failed");
  await ui.checkView("jobs");

  await ui.follow("Log of diary_report");
  await see(log, "report of");
  await see(log.locator(".bad"), "3");
  assert.equal(await log.getByText(first).count(), 0);
  await ui.checkView("run-failed");
  await ui.page.getByRole("navigation", { name: "Breadcrumb" }).getByText("diary_report").click();
  await see(ui.card("Runs"), "Run 2, manual");
  await ui.checkView("runs");
  await ui.follow("Log of run 1");
  await see(log, `report of ${first}`);
  await log.locator(".exit").waitFor();
  assert.deepEqual(
    await Promise.all([".stderr", ".bad"].map((it) => log.locator(it).count())),
    [1, 0],
  );
  await ui.checkView("run-completed");
}

async function events(ui: Dashboard) {
  await ui.visit("Stacks", "diary", "Events");
  await see(ui.event("The deployment of version 1 of stack diary began"), "by root@manager1");
  const failed = ui.event("Job diary_report has failed.").first();
  await failed.waitFor();
  const told = await shoal("manager1", "events", "--stack=diary", "--since=10m", "--until=0s");
  assert.match(told, /Job diary_report has failed\./);
  const routine = ui.event("Task diary_web.1 started").first();
  assert.equal(await routine.count(), 0);
  await ui.checkView("events-important");
  await ui.page.getByRole("button", { name: "All", exact: true }).click();
  await routine.waitFor();
  await ui.checkView("events-all");
  await failed.getByRole("link", { name: "diary_report" }).click();
  await see(ui.page.locator("h1"), "diary_report");
}

export async function logs(ui: Dashboard) {
  try {
    await deploy("diary", FILE);
    for (const part of [ofStack, ofJob, events]) await part(ui);
  } finally {
    await shoal("manager1", "stack", "rm", "diary");
  }
}
