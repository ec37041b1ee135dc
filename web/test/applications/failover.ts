// A database outlives its machine, on a standby copy that was set up in the dashboard.

import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { resolve } from "node:path";
import { deploy } from "../application";
import { type Dashboard, eventually, kill, see, shoal } from "../harness";

const FILE = `
services:
  db:
    image: busybox
    command: sh -c "test -e /data/born || echo $$RANDOM$$RANDOM >/data/born; exec sleep 9999"
    stop_signal: KILL
    volumes: [data:/data]
    deploy:
      placement: { constraints: [node.role == worker] }
      update_config: { monitor: 100ms }
volumes:
  data:
`;

const inspect = (field: string) =>
  shoal("manager1", "volume", "inspect", "--cluster", `--format={{${field}}}`, "till_data");

/** A task that finds its volume empty writes another number. */
async function born() {
  const node = await inspect(".Node");
  const task = await shoal(node, "ps", "-q", "--filter=name=till_db");
  return shoal(node, "exec", task, "cat", "/data/born").catch((error: Error) => error.message);
}

async function backUpTheCluster(ui: Dashboard) {
  await ui.visit("Volumes");
  const dialog = await ui.ask("Set up the backups of the cluster's state");
  await dialog
    .getByLabel("Repository", { exact: true })
    .fill(`${resolve(mkdtempSync("state-"))}/r`);
  await dialog.getByLabel("I have saved the password").check();
  await ui.confirm("--secret=cluster-backup --schedule=@hourly");
  await see(ui.page, "The cluster's state is backed up as snapshot");
  await ui.act("Check the backups of the cluster's state", "swarm backup --check");
  await see(ui.card("Backups of the cluster's state"), "no damage found");
}

async function setUpCopies(ui: Dashboard) {
  await ui.follow("till_data");
  const dialog = await ui.ask("Set up the standby copies of till_data");
  await dialog.getByLabel("Copy interval").selectOption("Every 1 s");
  await dialog.getByLabel("Size").fill("16m");
  // The warning is the leader's.
  await dialog.getByLabel("Automatic failover").selectOption("If a copy is at most 5 min old");
  await see(dialog, "without confirmation");
  await ui.checkView("volume-copies");
  await dialog.getByLabel("Automatic failover").selectOption("Never");
  await ui.confirm("volume update --copies=1 --copy-every=1s --size=16m --failover-within=0");
  assert.notEqual(await inspect("json (index .Copies 0).AsOf"), "null");
}

export async function failover(ui: Dashboard) {
  await deploy("till", FILE);
  const number = await born();
  assert.match(number, /^\d+$/);
  await backUpTheCluster(ui);
  await setUpCopies(ui);

  const lost = await inspect(".Node");
  await kill(lost);
  await see(ui.page, `The data is on ${lost}, which is unreachable`);
  await ui.visit("Stacks", "till");
  await see(ui.card("Services").locator(".stored .badge.bad"), "Node down");
  await see(ui.card("Conditions"), "Recover the data");
  const causes = ui.card("Conditions").locator("li.bad");
  await eventually(["Node down"], () => causes.locator("strong").allInnerTexts());
  await see(causes.locator(".effects"), "till_db");
  assert.equal(await causes.locator(".command").count(), 1);
  await ui.checkView("stack-lost");
  await ui.follow("Recover the data");
  await ui.checkView("volume-lost");
  const dialog = await ui.ask("Fail over till_data");
  await see(dialog, "loses everything that was written since then");
  await dialog.getByLabel(`${lost} is powered off`).check();
  await ui.checkView("volume-fail-over");
  await ui.confirm(`volume failover --node-is-off till_data@${lost}`);
  await eventually(number, born);

  await ui.act("Acknowledge", "volume acknowledge till_data@");
  assert.equal(await inspect("json .UnseenFailoverAt"), "null");
  await ui.visit("Volumes");
  await ui.checkView("volume-list-after-failover");
}
