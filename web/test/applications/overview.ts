// The overview and the nodes: an application's card, suggested fixes, and the loss of a node.

import assert from "node:assert/strict";
import { deploy, visit } from "../application";
import { type Dashboard, eventually, HOSTILE, see, shoal } from "../harness";

const STACK = "flower-shop-downtown";
const HOST = "flowers.localhost";
const FILE = `
x-base: &base
  image: busybox
  stop_signal: KILL
services:
  web:
    <<: *base
    command: sh -c "echo roses >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"
    x-routes: [${HOST}:8080]
    deploy:
      update_config: { monitor: 100ms }
      rollback_config: { monitor: 100ms }
  db:
    <<: *base
    command: sleep 9999
    volumes: [data:/data]
    deploy:
      placement: { constraints: [node.hostname == worker1] }
  report:
    <<: *base
    command: "false"
    deploy:
      mode: replicated-job
      restart_policy: { condition: none }
      labels: { shoal.schedule: "@yearly" }
volumes:
  data:
`;

const cli = (...words: string[]) => shoal("manager1", ...words);
const card = (ui: Dashboard) => ui.card(`Application ${STACK}`);
const stateOf = (ui: Dashboard) => card(ui).locator("header .badge").innerText();
const problem = (ui: Dashboard, kind: string) =>
  ui.card("Conditions").getByRole("listitem").filter({ hasText: kind }).filter({ hasText: STACK });

async function cardOfAnApplication(ui: Dashboard) {
  await eventually("Online", () => stateOf(ui));
  const address = card(ui).getByRole("link", { name: "flowers" });
  assert.equal(await address.getAttribute("href"), `https://${HOST}/`);
  await see(card(ui), `Sell roses ${HOSTILE}`);
  await see(card(ui), "root@manager1");
  await see(card(ui), "No backup");
  assert.deepEqual(await visit(HOST, "/", 7), Array(7).fill(200));
}

async function lossOfANode(ui: Dashboard) {
  const lost = `The volume ${STACK}_data would be lost`;
  assert.match(await cli("node", "what-if", "worker1"), new RegExp(`${STACK}_data`));
  await ui.visit("Nodes");
  const row = ui.card("If a node fails").getByRole("row").filter({ hasText: "Would lose data" });
  await row.getByRole("link", { name: "worker1", exact: true }).waitFor();
  await see(ui.row("manager1").first(), /\d+%/);
  await ui.checkView("nodes");
  await ui.follow("worker1");
  await see(ui.card("If this node fails"), lost);
  await ui.checkView("node");
  await namesStayWhole(ui);
  await ui.visit("Overview");
  await see(ui.page.getByRole("article").filter({ hasText: "worker1" }), "If it fails");
}

/** On a phone, the long name of a task still stands on one line. */
async function namesStayWhole({ page }: Dashboard) {
  const wide = page.viewportSize()!;
  await page.setViewportSize({ width: 360, height: 800 });
  const name = page.getByRole("table").getByRole("link", { name: `${STACK}_db.1` });
  assert.equal(await name.first().evaluate((link) => link.getClientRects().length), 1);
  await page.setViewportSize(wide);
}

async function suggestedFixes(ui: Dashboard) {
  await see(problem(ui, "Update stuck"), `${STACK}_web`);
  await see(problem(ui, "Job failed"), "Read the log");
  assert.equal(await stateOf(ui), "Needs attention");
  await see(card(ui), /[1-9]\d* requests in the last hour/);
  await ui.checkView("overview");

  await problem(ui, "Job failed").getByRole("button", { name: "Run again" }).click();
  await ui.confirm(`svc run-now ${STACK}_report`);
  const runs = async () => (await cli("svc", "runs", `${STACK}_report`)).match(/failed/gi)?.length;
  await eventually(2, runs);

  await problem(ui, "Update stuck").getByRole("button", { name: "Abort the update" }).click();
  await ui.confirm(`svc rollout abort ${STACK}_web`);
  const update = () => cli("svc", "inspect", "--format={{.UpdateStatus.State}}", `${STACK}_web`);
  await eventually("rollback_completed", update);
  await problem(ui, "Update stuck").waitFor({ state: "detached" });
}

export async function overview(ui: Dashboard) {
  try {
    await deploy(STACK, FILE, `--message=Sell roses ${HOSTILE}`);
    await ui.visit("Overview");
    await cardOfAnApplication(ui);
    // These take some seconds to become problems, in which the nodes are looked at.
    await cli("svc", "update", "-d", "--constraint-add=node.labels.none==1", `${STACK}_web`);
    await cli("svc", "run-now", "-d", `${STACK}_report`);
    await lossOfANode(ui);
    await suggestedFixes(ui);
    await cli("svc", "scale", "-d", `${STACK}_web=0`);
    // A service that was stopped on purpose is no outage, here as in `shoal status`.
    await eventually("Degraded", () => stateOf(ui));
    await see(ui.page.locator(".page-head .badge.warn"), "problem");
    await assert.rejects(cli("status"), { code: 1 });
  } finally {
    await cli("stack", "rm", "--detach=false", STACK);
    await cli("volume", "rm", "--cluster", `${STACK}_data`);
  }
}
