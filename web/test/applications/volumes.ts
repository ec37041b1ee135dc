// A database's volumes get backups, and its rows come back from a restore and a move.

import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { resolve } from "node:path";
import { deploy } from "../application";
import { type Dashboard, eventually, see, shoal } from "../harness";

const NODES = ["manager1", "worker1", "worker2"];

const file = (repository: string) => `
services:
  db:
    image: busybox
    command: sleep 9999
    stop_signal: KILL
    volumes: [data:/data, log:/log]
    deploy:
      placement: { constraints: [node.role == worker] }
      update_config: { monitor: 100ms }
volumes:
  data:
  log:
    x-backup: { to: "${repository}/log", max_pause: 30s, before: "true" }
`;

const cli = (...words: string[]) => shoal("manager1", ...words);

const inspect = (volume: string, field: string) =>
  cli("volume", "inspect", "--cluster", `--format={{${field}}}`, volume);

/** Runs a script in the database's task, on whichever node has its data. */
async function inTask(script: string) {
  const node = await inspect("vault_data", ".Node");
  const task = await shoal(node, "ps", "-q", "--filter=name=vault_db");
  return shoal(node, "exec", task, "sh", "-c", script);
}

const write = (rows: string) => inTask(`echo ${rows} | tee /data/rows >/log/rows`);

const rows = () => inTask("cat /data/rows /log/rows").catch((error: Error) => error.message);

/** Sends the open dialog, and waits for the outcome that it then shows. */
async function send(ui: Dashboard, outcome: string | RegExp) {
  const dialog = ui.page.getByRole("dialog");
  await dialog.getByRole("button").last().click();
  await see(dialog, outcome);
  return dialog;
}

async function setUpBackups(ui: Dashboard, repository: string) {
  await ui.visit("Volumes");
  await see(ui.row("vault_data"), "Not backed up");
  await ui.follow("vault_data");
  const dialog = await ui.ask("Set up the backups of vault_data");
  await dialog.getByLabel("Repository", { exact: true }).fill(`${repository}/no/parent`);
  await dialog.getByLabel("Secret with the repository").selectOption("Create a new secret");
  await dialog.getByLabel("Name of the new secret").fill("vault-backup");
  await dialog.getByLabel("I have saved the password").check();
  await dialog.getByLabel("Restore test command").fill("grep -q first /data/rows");
  await ui.checkView("volume-set-up");
  // The dialog is about the outcome, so it stays open until a backup has worked.
  await send(ui, "were saved, but the backup failed");
  await dialog.getByLabel("Repository", { exact: true }).fill(`${repository}/data`);
  await ui.confirm("--secret=vault-backup --schedule=@hourly --keep-hourly=24");
  assert.equal(await inspect("vault_data", ".Policy.Backup.KeepDaily"), "7");
  const snapshot = (await inspect("vault_data", ".LastBackup.Snapshot")).slice(0, 8);
  await see(ui.row(snapshot), "6 B");
  return snapshot;
}

async function changeBackups(ui: Dashboard) {
  await ui.follow("vault_log");
  const dialog = await ui.ask("Change the backups of vault_log");
  await see(dialog, "sets this with x-backup");
  await dialog.getByLabel("Schedule").fill("@daily");
  await dialog.getByLabel("Restore test command").fill("grep -q first /log/rows");
  await ui.confirm("--schedule=@daily");
  const policy = JSON.parse(await inspect("vault_log", "json .Policy.Backup"));
  assert.deepEqual([policy.Schedule, policy.MaxPauseMs, policy.Before], ["@daily", 30_000, "true"]);

  // The newest backup has the second rows, so this test must fail.
  await ui.ask("Test restore of vault_log");
  await send(ui, "The restore test of vault_log failed");
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await ui.act("Check the repository of vault_log", "volume backup --check vault_log@");
  await see(ui.card("Restore tests and checks"), "no damage found");
  await ui.checkView("volume-unverified");
}

async function restore(ui: Dashboard, snapshot: string) {
  const dialog = await ui.ask(`Restore snapshot ${snapshot} of vault_data`);
  await see(dialog, "Shoal stops vault_db.1");
  await ui.checkView("volume-restore");
  await send(ui, "is restored together with vault_log");
  await dialog.getByRole("button", { name: "Done" }).click();
  await eventually("first\nfirst", rows);
  await see(ui.card("Retained volumes"), "vault_data.aside-1");
}

async function restoreBeside(ui: Dashboard, snapshot: string) {
  const dialog = await ui.ask(`Restore snapshot ${snapshot} of vault_data`);
  await dialog.getByLabel("Restore mode").selectOption("Restore into a new volume");
  await dialog.getByLabel("Name of the new volume").fill("vault_look");
  await ui.confirm("--as=vault_look");
  const read = [
    "run",
    "--rm",
    "--network=none",
    "-v",
    "vault_look:/old",
    "busybox",
    "cat",
    "/old/rows",
  ];
  assert.equal(await shoal(await inspect("vault_look", ".Node"), ...read), "first");
  assert.equal(await rows(), "second\nsecond");
}

async function move(ui: Dashboard) {
  const target = (await inspect("vault_data", ".Node")) === "worker1" ? "worker2" : "worker1";
  await write("third");
  await (await ui.ask("Move vault_data")).getByLabel("Target node").selectOption(target);
  await ui.confirm(`volume move vault_data@`);
  assert.equal(await inspect("vault_log", ".Node"), target);
  await eventually("third\nthird", rows);
  await ui.checkView("volume");
  await ui.act("Remove the volume vault_data.aside-1", "node prune --volume=vault_data.aside-1");
  await ui.card("Retained volumes").waitFor({ state: "detached" });
  await ui.visit("Volumes");
  await ui.checkView("volume-list");
}

async function removeAll() {
  await cli("stack", "rm", "vault");
  const names = async (node: string, ...flags: string[]) =>
    (await shoal(node, "volume", "ls", "-q", "--filter=name=vault_", ...flags))
      .split("\n")
      .filter(Boolean);
  const remove = async (node: string, ...flags: string[]) => {
    const left = await names(node, ...flags);
    if (left.length) await shoal(node, "volume", "rm", ...flags, ...left);
    return names(node, ...flags);
  };
  // The task takes a moment to let go of its volumes.
  for (const [node, ...flags] of [["manager1", "--cluster"], ...NODES.map((it) => [it])]) {
    await eventually([], () => remove(node!, ...flags));
  }
  await cli("secret", "rm", "vault-backup");
}

export async function volumes(ui: Dashboard) {
  const repository = resolve(mkdtempSync("repository-"));
  await deploy("vault", file(repository));
  await write("first");
  const snapshot = await setUpBackups(ui, repository);
  await ui.act("Test restore of vault_data", "volume verify vault_data@");
  await see(ui.row(snapshot), "Verified");
  const made = await inspect("vault_data", ".LastBackup.At");
  assert.equal(await inspect("vault_data", ".LastRehearsal.BackupAt"), made);
  await see(ui.card("Restore tests and checks"), /^created /);
  await ui.visit("Secrets");
  await see(ui.row("vault-backup"), "backups of vault_data");
  await ui.visit("Overview");
  await see(ui.card("Application vault"), "the worst of 2 volumes");
  await ui.visit("Volumes", "vault_data");
  await write("second");
  await changeBackups(ui);
  await ui.page.evaluate(`location.hash = "#/volumes/vault_data"`);
  await restoreBeside(ui, snapshot);
  await restore(ui, snapshot);
  await move(ui);
  await removeAll();
}
