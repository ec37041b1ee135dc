// A single engine: its pages, a reader, a used link, and a cluster that begins while the page is
// open.

import assert from "node:assert/strict";
import { Dashboard, eventually, HOSTILE, newPage, see, shoal, test } from "./harness";

const HOST = "manager1";
const state = () => shoal(HOST, "inspect", "--format={{.State.Status}}", "app");

async function container(ui: Dashboard) {
  await see(ui.row("app"), "Running");
  assert.doesNotMatch(ui.page.url(), /code/);
  await ui.checkView("engine");
  await ui.follow("app");
  await ui.follow("Logs");
  await see(ui.page.locator(".stdout"), HOSTILE);
  await see(ui.page.locator(".stderr"), "complaint");
  await ui.follow("Settings");
  await see(ui.page, `note=${HOSTILE}`);
  assert.equal(await ui.page.getByText("hidden-at-first").isVisible(), false);
  await ui.checkView("container-settings");
  await ui.follow("Terminal");
  await see(ui.page.locator(".xterm"), "/ #");
}

async function reader() {
  const ui = await Dashboard.open(HOST, "--read-only");
  await see(ui.page, "Read-only");
  await ui.follow("app");
  await ui.follow("Logs");
  await see(ui.page, "complaint");
  assert.equal(await ui.page.getByText(/^(Stop|Terminal)$/).count(), 0);
  // The missing button is a courtesy. The refusal comes from the daemon.
  const status = await ui.page.evaluate(async () => {
    const headers = { Authorization: `Bearer ${localStorage.token}` };
    return (await fetch("/api/containers/app/stop", { method: "POST", headers })).status;
  });
  assert.deepEqual([status, await state()], [403, "running"]);

  ui.stopServer();
  await see(ui.page, "No connection since");
  await see(ui.page, "complaint");
  await ui.checkView("offline");
}

async function usedLink(ui: Dashboard) {
  const other = await newPage();
  await other.goto(ui.link);
  await see(other, "This page needs a new link");
  await ui.page.reload();
  await see(ui.page, "Live");
}

async function removal(ui: Dashboard) {
  await ui.visit("Containers", "app");
  await ui.act("Stop app", "stop app");
  assert.equal(await state(), "exited");
  await ui.act("Start app", "start app");
  assert.equal(await state(), "running");
  await shoal(HOST, "stop", "app");
  await ui.act("Remove the container app", "container rm app");
  await see(ui.page, "There is no such container");
  await ui.visit("Volumes");
  await ui.act("Remove the volume data", "volume rm data");
  await see(ui.page, "No volumes");
  await ui.visit("Images");
  await see(ui.row("busybox"), "MiB");
  await ui.checkView("images");
  await ui.visit("Disk");
  await see(ui.card("Disk space"), "is free");
  await ui.visit("Events");
  await see(ui.event(/Container app.* was removed/), "root@");
}

async function firstStack(ui: Dashboard) {
  await shoal(HOST, "init");
  await ui.visit("Stacks");
  await see(ui.page, "No stacks yet");
  await ui.checkView("stacks-empty");
  await ui.follow("New stack");
  await ui.page.getByLabel("Name").fill("first");
  const file = "services: {app: {image: busybox, command: sleep 9999, stop_signal: KILL}}";
  await ui.page.getByLabel("Compose file").fill(file);
  await ui.act("Review and deploy", "stack deploy -c compose.yaml first");
  await see(ui.page, "1 of 1 replica");
  await ui.visit("Networks");
  await see(ui.row("first_default"), "first_app");
  await ui.visit("Services", "first_app");
  await ui.act("Remove first_app", "svc rm first_app");
  await eventually("", () => shoal(HOST, "svc", "ls", "-q"));
  await see(ui.page, "No services yet");
}

await test(async () => {
  const ui = await Dashboard.open(HOST);
  for (const step of [container, reader, usedLink, removal, firstStack]) {
    await ui.step(step.name, () => step(ui));
  }
});
