// A service's page and the routes: editing, the terminal, and a canary that fails and one that
// works.

import assert from "node:assert/strict";
import { deploy, visit } from "../application";
import { type Dashboard, eventually, see, shoal } from "../harness";

const WEB = "cafe_web";
const HOST = "cafe.localhost";

/**
 * The page `/cgi-bin/menu` answers with the status in a variable. Requests take no release back, so
 * the user has to.
 */
const FILE = `
services:
  web:
    image: busybox
    stop_signal: SIGKILL
    environment: { STATUS: "200", OLD: "a=b" }
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin && cd /www && echo open > index.html
        printf '#!/bin/sh\\necho "HTTP/1.0 %s X"; echo\\n' $$STATUS > cgi-bin/menu
        chmod +x cgi-bin/menu && exec httpd -f -p 80
    x-judge: "off"
    x-routes:
      - '${HOST}:80,"header=X-Note: a; b"'
      - "*.${HOST},redirect=${HOST},tls=off"
    deploy:
      update_config: { monitor: 100ms }
      resources: { limits: { memory: 16m, pids: 50 } }
`;

const cli = (...words: string[]) => shoal("manager1", ...words);
const inspect = (field: string) => cli("service", "inspect", `--format={{json ${field}}}`, WEB);
const variables = async () =>
  (JSON.parse(await inspect(".Spec.TaskTemplate.ContainerSpec.Env")) as string[]).sort();
const routes = () =>
  cli("route", "ls", `--filter=service=${WEB}`, "--format={{.Name}} {{.Options}}");
const updated = () => eventually('"completed"', () => inspect(".UpdateStatus.State"));
const mainButtons = (ui: Dashboard) => ui.card("Canary").locator(".primary").allInnerTexts();

async function editVariables(ui: Dashboard) {
  await ui.visit("Services", WEB, "Settings");
  const dialog = await ui.ask(`Add variables to ${WEB}`);
  await dialog.getByLabel("Variables").fill("nonsense");
  await see(dialog.getByRole("alert"), "NAME=value");
  await dialog.getByLabel("Variables").fill("# A comment\nOLD=c=d\nNEW=1 2");
  await see(dialog.locator(".added"), "NEW");
  await see(dialog, "The next deployment of cafe undoes this");
  await ui.checkView("service-variables");
  // Another user changes something while the dialog is open.
  await cli("svc", "update", "-d", "--env-add=THEIRS=1", WEB);
  await ui.confirm(`svc update --env-add=OLD=c=d '--env-add=NEW=1 2' ${WEB}`);
  await ui.act("Remove the variable NEW", `svc update --env-rm=NEW ${WEB}`);
  assert.deepEqual(await variables(), ["OLD=c=d", "STATUS=200", "THEIRS=1"]);
}

async function editLimits(ui: Dashboard) {
  const dialog = await ui.ask(`Change the limits of ${WEB}`);
  await dialog.getByLabel("CPU limit").fill("0.5");
  await dialog.getByLabel("Reserved memory").fill("8m");
  await see(dialog.locator(".added"), "8 MiB");
  await ui.checkView("service-limits");
  await ui.confirm(`svc update --limit-cpu=0.5 --reserve-memory=8m ${WEB}`);
  const { Limits, Reservations } = JSON.parse(await inspect(".Spec.TaskTemplate.Resources"));
  assert.deepEqual(Limits, { NanoCPUs: 5e8, MemoryBytes: 16 << 20, Pids: 50 });
  assert.equal(Reservations.MemoryBytes, 8 << 20);
  await updated();
  await ui.checkView("service-editable");
}

async function editRoutes(ui: Dashboard) {
  const before = await routes();
  await ui.visit("Routes");
  const link = (name: string) => ui.page.getByRole("link", { name, exact: true });
  assert.equal(await link(HOST).getAttribute("href"), `https://${HOST}/`);
  await see(ui.row(`*.${HOST}`), "Serving");
  assert.equal(await link(`*.${HOST}`).count(), 0);

  const dialog = await ui.ask("Add a route");
  const choice = dialog.getByRole("combobox");
  if (await choice.count()) await choice.selectOption(WEB);
  await dialog.getByLabel("Host name").fill(`${HOST}/staff`);
  await dialog.getByLabel("Port").fill("80");
  await dialog.getByLabel("Options").fill("nonsense");
  await see(dialog.getByRole("alert"), "nonsense");
  await dialog.getByLabel("Options").fill("forward-auth=missing:80");
  await see(dialog.locator(".added"), "/staff");
  await ui.checkView("route-add");
  await ui.confirm(`svc update --route-add=${HOST}/staff:80,forward-auth=missing:80 ${WEB}`);
  await see(ui.row(`${HOST}/staff`).locator(".badge"), "Down");
  await ui.checkView("routes-down");

  await ui.ask(`Change the route ${HOST}/staff`);
  await dialog.getByLabel("Route").fill(`${HOST}/staff:80,strip-prefix`);
  await ui.confirm(`svc update --route-add=${HOST}/staff:80,strip-prefix ${WEB}`);
  await eventually([200], () => visit(HOST, "/staff/"));
  await ui.act(`Remove the route ${HOST}/staff`, `svc update --route-rm=${HOST}/staff ${WEB}`);
  assert.equal(await routes(), before);
}

async function canaries(ui: Dashboard) {
  const tryStatus = (status: number) =>
    cli("svc", "update", "--canary=50%", `--env-add=STATUS=${status}`, WEB);
  await ui.visit("Services", WEB);
  await tryStatus(500);
  await see(ui.card("Canary"), "too early to tell");
  await see(ui.card("Tasks").locator(".badge.busy"), "New version");
  assert.deepEqual(await mainButtons(ui), []);
  await visit(HOST, "/cgi-bin/menu", 30);
  await eventually(["Abort"], () => mainButtons(ui));
  await see(ui.page.locator(".page-head .badge"), "Canary failing");
  await see(ui.card("Tasks"), "Failing canary");
  await ui.checkView("service-canary-failing");
  await see(await ui.ask(`Promote the update of ${WEB}`), "all clients get the failing version");
  await ui.page.keyboard.press("Escape");
  await ui.act(`Abort the update of ${WEB}`, `svc rollout abort ${WEB}`);
  await ui.card("Canary").waitFor({ state: "detached" });
  await eventually('"rollback_completed"', () => inspect(".UpdateStatus.State"));

  await tryStatus(201);
  await eventually(["Promote"], () => visit(HOST, "/cgi-bin/menu", 40).then(() => mainButtons(ui)));
  const chart = (card: string, name: string) =>
    ui.card(card).getByRole("figure").filter({ hasText: name });
  await see(chart("Requests", "Errors").locator("figcaption"), /[1-9][\d.]*%/);
  await see(chart("Requests", "Latency"), /Marked: .*v\d/);
  await see(chart("Usage", "Memory"), "Limit 16 MiB");
  await ui.checkView("service-canary-well");
}

async function terminal(ui: Dashboard) {
  const screen = ui.page.locator(".xterm");
  const tasks = await cli("svc", "ps", "--no-trunc", "-q", "--filter=desired-state=running", WEB);
  const statuses = [];
  await ui.follow("Terminal");
  for (const id of tasks.split("\n")) {
    await ui.page.getByLabel("Task", { exact: true }).selectOption(id);
    await see(ui.page.locator(".command"), id);
    await see(screen, /[/~] #/);
    await screen.click();
    await ui.page.keyboard.type("echo status=$STATUS\n");
    await see(screen, /status=\d/);
    statuses.push(/status=(\d+)/.exec(await screen.innerText())?.[1]);
  }
  assert.deepEqual(statuses.sort(), ["200", "201"]);

  const dialog = await ui.ask("Run a one-off command");
  await dialog.getByLabel("Command", { exact: true }).fill("echo is $OLD; exit 3");
  await ui.confirm(`svc run ${WEB} sh -c 'echo is $OLD; exit 3'`);
  await see(screen, "is c=d");
  await see(ui.page, "The command exited with code 3");
  await ui.checkView("service-terminal");
}

export async function service(ui: Dashboard) {
  try {
    await deploy("cafe", FILE);
    for (const step of [editVariables, editLimits, editRoutes, canaries, terminal]) {
      await ui.step(step.name, () => step(ui));
    }
    await ui.visit("Services");
    await ui.row(WEB).getByRole("link", { name: HOST, exact: true }).waitFor();
    await ui.checkView("services-routed");
  } finally {
    await cli("stack", "rm", "cafe");
  }
}
