// The ten jobs for which people open a dashboard. Then a worker, the leader and the quorum are lost
// while the page is open. The command line is the witness of each change.

import assert from "node:assert/strict";
import { Dashboard, eventually, HOSTILE, kill, see, shoal, test } from "./harness";

const MANAGERS = ["manager1", "manager2", "manager3"];

async function leader(asked: string) {
  const nodes = await shoal(asked, "node", "ls", "--format={{.Hostname}} {{.ManagerStatus}}");
  return /(\S+) Leader/.exec(nodes)?.[1] ?? "";
}

const firstLeader = await leader("manager1");
const home = MANAGERS.find((it) => it !== firstLeader)!;
const inspect = (kind: string, name: string, field: string) =>
  shoal(home, kind, "inspect", `--format={{${field}}}`, name);
const image = async () =>
  (await inspect("service", "shop_web", ".Spec.TaskTemplate.ContainerSpec.Image")).split("@")[0];
const replicas = (name: string) =>
  shoal(home, "svc", "ls", `--filter=name=${name}`, "--format={{.Replicas}}");
const updated = (word = "completed") =>
  eventually(word, () => inspect("service", "shop_web", ".UpdateStatus.State"));

async function whatIsBroken(ui: Dashboard) {
  await see(ui.card("Conditions"), "svc explain broken");
  await see(ui.page.getByRole("article").filter({ hasText: "Waiting for a node" }), "broken.1");
  await ui.checkView("overview");
  await ui
    .card("Conditions")
    .getByRole("listitem")
    .filter({ hasText: "broken" })
    .getByRole("link")
    .click();
  await see(ui.card("Why tasks are pending"), "node.labels.disk");
  await ui.checkView("service-waiting");
  await ui.follow("Settings");
  await see(ui.page, `note=${HOSTILE}`);
  await ui.checkView("service-settings");

  await ui.visit("Nodes", "worker2", "Settings");
  const dialog = await ui.ask("Add label to worker2");
  await dialog.getByLabel("Key").fill("disk");
  await dialog.getByLabel("Value").fill("ssd");
  await ui.confirm("node update --label-add=disk=ssd worker2");
  await ui.visit("Overview");
  await see(ui.page, "No problems");
}

async function logs(ui: Dashboard) {
  // This is the way by keyboard.
  await ui.page.keyboard.press("/");
  await ui.page.getByRole("combobox").fill("p_we");
  await ui.checkView("finder");
  await ui.page.keyboard.press("Enter");
  await ui.follow("Logs");
  const log = ui.page.getByRole("group", { name: "Log" });
  await log.getByText(HOSTILE, { exact: true }).first().waitFor();
  const newest = () => log.locator("> div").last().innerText();
  const before = await newest();
  await eventually(true, async () => (await newest()) !== before);
  await ui.checkView("logs");
  await ui.page.getByLabel("Search the log").fill("LISTENING on :");
  const sources = async () => (await log.locator("b").allInnerTexts()).sort();
  await eventually(["shop_web.1", "shop_web.2", "shop_web.3"], sources);

  await ui.visit("Services", "flaky", "Logs");
  await see(log, /last words.*3.*well again/);
  await ui.follow("Overview");
  await ui.follow("flaky.1");
  await see(ui.card("Exits"), /^3$/);
  await ui.checkView("task");
}

async function changeAService(ui: Dashboard) {
  await ui.visit("Services", "shop_web");
  const dialog = await ui.ask("Scale shop_web");
  await dialog.getByLabel("Replicas").fill("4");
  await see(dialog, "starts on");
  await ui.checkView("scale");
  await ui.confirm("svc scale shop_web=4");
  await see(ui.page, "4 of 4 replicas");
  assert.equal(await replicas("shop_web"), "4/4");

  await ui.act("Restart shop_web", "svc restart shop_web");
  assert.equal(await inspect("service", "shop_web", ".Spec.TaskTemplate.ForceUpdate"), "1");
  await updated();

  await ui.ask("Set image of shop_web");
  await dialog.getByLabel("Image").fill("busybox:2");
  await dialog.getByLabel("percentage").fill("25");
  await ui.confirm("svc update --image=busybox:2 --canary=25% shop_web");
}

async function rollOutAndBack(ui: Dashboard) {
  await see(ui.card("Canary").getByRole("row", { name: "canary" }), "25%");
  await ui.checkView("service-canary");
  await ui.act("Promote the update of shop_web", "svc rollout promote shop_web");
  await updated();
  await eventually(4, () => ui.card("Tasks").getByText("busybox:2").count());
  await ui.follow("Versions");
  await see(ui.card("Version 3"), "+ Image: busybox:2");
  await see(ui.card("Version 3"), `root@${home}`);
  await ui.checkView("service-versions");
  await ui.act("Roll back to version 2", "svc rollback --to=2 shop_web");
  assert.doesNotMatch((await image()) ?? "", /:2/);
}

async function shell(ui: Dashboard) {
  const emulators = () => performance.getEntries().filter((it) => /xterm/.test(it.name)).length;
  await ui.visit("Services", "shop_db", "shop_db.1");
  assert.equal(await ui.page.evaluate(emulators), 0);
  await ui.follow("Terminal");
  await see(ui.page.locator(".xterm"), "/ #");
  await ui.page.keyboard.type("echo $((6 * 7))nd\n");
  await see(ui.page.locator(".xterm"), "42nd");
  await ui.checkView("terminal");
  await ui.page.keyboard.type("exit 5\n");
  await see(ui.page, "The shell exited with code 5");
}

async function usage(ui: Dashboard) {
  await ui.visit("Stacks", "shop");
  const chart = (name: string) => ui.card("Usage").getByRole("figure").filter({ hasText: name });
  await see(chart("Memory"), /shop_web [1-9][\d.]* [KM]iB/);
  await see(chart("CPU"), /shop_web [\d.]+%/);
  await ui.checkView("stack");
}

async function drain(ui: Dashboard) {
  const availability = (node: string) => inspect("node", node, ".Spec.Availability");
  await ui.visit("Overview", "worker2");
  await see(ui.card("Tasks"), "shop_db.1");
  await ui.checkView("node");
  // A node with a database's data is not drained by one click.
  const dialog = await ui.ask("Drain worker2");
  await dialog.getByRole("button", { name: "Drain" }).click();
  await see(dialog.getByRole("alert"), "shop_data");
  await ui.checkView("drain");
  await ui.page.keyboard.press("Escape");
  assert.equal(await availability("worker2"), "active");
  await ui.follow("Mesh");
  await see(ui.card("Paths to other nodes"), "Direct");

  await ui.visit("Overview", home);
  await ui.act(`Drain ${home}`, `node drain ${home}`);
  assert.equal(await availability(home), "drain");
  await ui.visit("Overview");
  await see(ui.page.getByRole("article").filter({ hasText: home }), "0 tasks");
  await ui.follow(home);
  await ui.act(`Activate ${home}`, `node activate ${home}`);
  assert.equal(await availability(home), "active");
}

async function editAStack(ui: Dashboard) {
  await ui.visit("Stacks", "shop", "File");
  const editor = ui.page.getByLabel("Compose file");
  const text = await editor.inputValue();
  await editor.fill(`${text}\nnonsense`);
  const dialog = await ui.ask("Review and deploy");
  await see(dialog.getByRole("alert"), "compose.yaml");
  await ui.page.keyboard.press("Escape");
  await editor.fill(text.replace("replicas: 5", "replicas: 7"));
  await ui.checkView("stack-file");
  await ui.ask("Review and deploy");
  await see(dialog.locator(".added"), "replicas: 7");
  await see(dialog, "shop_queue.7");
  await ui.checkView("stack-plan");
  assert.equal(await replicas("shop_queue"), "5/5");
  await ui.confirm("stack deploy -c compose.yaml shop");
  await eventually("7/7", () => replicas("shop_queue"));
  await ui.follow("Releases");
  // The earlier changes to shop_web have taken the numbers 2 and 3.
  await see(ui.card("Version 4").locator(".removed"), "replicas: 5");
  await ui.act("Roll back to version 1", "stack rollback --to=1 shop");
  await eventually("5/5", () => replicas("shop_queue"));
}

async function disk(ui: Dashboard) {
  await shoal("worker1", "create", "--name=leftover", "busybox", "true");
  await ui.visit("Nodes", "worker1", "Disk");
  await see(ui.card("Largest items"), "busybox");
  await ui.checkView("disk");
  await (await ui.ask("Prune worker1")).getByLabel("stopped containers").check();
  await ui.confirm("node prune --containers worker1");
  assert.equal(await shoal("worker1", "ps", "-aq", "--filter=name=leftover"), "");
}

async function whoAndWhat(ui: Dashboard) {
  await ui.visit("Volumes");
  await ui.act("Back up shop_data", "volume backup shop_data@worker2");
  await ui.visit("Events");
  await see(ui.event("Service shop_web was scaled from 3 to 4"), `root@${home}`);
  await ui.checkView("events");
  await ui.visit("Routes");
  await see(ui.card("Certificates").getByRole("row", { name: "shop.localhost" }), "Valid");
  await ui.checkView("routes");
  await ui.visit("Jobs");
  await ui.act("Run shop_report now", "svc run-now shop_report");
  await see(ui.row("shop_report"), "Completed");
  await ui.checkView("jobs");
  await ui.visit("Secrets");
  await see(ui.row("backup"), "secret");
  assert.doesNotMatch(await ui.page.content(), /never-on-the-page/);
  await ui.visit("Services");
  await ui.checkView("services");
  await ui.visit("Volumes");
  await ui.row("shop_data").locator("time").waitFor();
  await ui.checkView("volumes");
}

async function deaths(ui: Dashboard) {
  const node = (name: string) =>
    ui.page.getByRole("article").filter({ has: ui.page.getByRole("heading", { name }) });
  const running = () => ui.page.getByRole("link", { name: /shop_queue.*Running/ }).count();
  await ui.visit("Overview");
  await node("worker1").getByRole("link", { name: "shop_queue" }).first().waitFor();
  await kill("worker1");
  await node("worker1").getByRole("link", { name: "Lost" }).first().waitFor();
  await see(ui.card("Conditions"), "Node down");
  await eventually(5, running);
  await ui.checkView("overview-failover");

  const dead = await leader(home);
  await kill(dead);
  const isLed = async () => {
    const leaders = await ui.page
      .getByRole("article")
      .filter({ hasText: "Leader" })
      .allInnerTexts();
    return leaders.length === 1 && !leaders[0]?.includes(dead);
  };
  await eventually(true, isLed);
  await see(ui.card("Usage"), "no response from");
  await ui.follow("worker2");
  await ui.follow("Settings");
  await ui.act("Remove the label disk", "node update --label-rm=disk worker2");
  await see(ui.card("Labels"), "No labels");

  await ui.visit("Overview");
  await kill(MANAGERS.find((it) => it !== home && it !== dead)!);
  await see(ui.card("Conditions"), "Quorum lost");
  await see(ui.page, "This page may be out of date");
  await see(node("worker2"), "shop_db.1");
  await ui.checkView("overview-no-quorum");
}

await test(async () => {
  const ui = await Dashboard.open(home);
  const jobs = [
    whatIsBroken,
    logs,
    changeAService,
    rollOutAndBack,
    shell,
    usage,
    drain,
    editAStack,
    disk,
    whoAndWhat,
  ];
  for (const step of [...jobs, deaths]) await ui.step(step.name, () => step(ui));
});
