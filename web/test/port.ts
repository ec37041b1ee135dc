// The dashboard on the access port: links, the roles below admin, and the end of a login.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { Dashboard, eventually, see, shoal, test } from "./harness";

const ORIGIN = "https://team.test:7443";

/** A link for a user whose command line has logged in. */
async function link(user: string) {
  const env = { ...process.env, DOCKER_CONFIG: `${process.cwd()}/team/${user}` };
  const words = ["ui", "--link"];
  return (await promisify(execFile)(process.env.SHOAL!, words, { env })).stdout.trim();
}

const OFFERS = "main :is(button.action, a.button, .empty .command)";

const account = (ui: Dashboard) => ui.card("Account");
const loginScreen = (ui: Dashboard) => see(ui.page, "shoal ui --link");

async function viewer(ui: Dashboard) {
  await loginScreen(ui);
  await ui.checkView("login");
  const address = await link("vera");
  await ui.page.goto(address);
  await see(account(ui), "viewer of shop");
  assert.doesNotMatch(ui.page.url(), /code=/);
  assert.deepEqual(await ui.page.context().cookies(), []);

  await ui.checkView("viewer");
  assert.equal(await ui.page.locator(".load").count(), 0, "the meters of nodes would be empty");
  const all = { Stacks: "shop", Services: "shop_web", Nodes: "manager1" };
  assert.deepEqual([...(await tour(ui, all, /hunter2/))], []);
  await ui.page.evaluate(`location.hash = "#/audit"`);
  await see(ui.page, "Your role does not include this page");
  await ui.visit("Services", "shop_web", "Logs");
  await see(ui.page, "started");
  assert.equal(
    await shoal("manager1", "audit", "--user=vera", "--outcome=refused", "--format={{.Action}}"),
    "",
  );

  const token = await ui.page.evaluate(() => localStorage.getItem("token"));
  await account(ui).getByRole("button", { name: "Log out" }).click();
  await loginScreen(ui);
  const reuse = async (old: string | null) =>
    (await fetch("/ui/session", { headers: { Authorization: `Bearer ${old}` } })).status;
  assert.equal(await ui.page.evaluate(reuse, token), 401);
  await ui.page.goto(address);
  await ui.page.getByRole("alert").waitFor();
  await loginScreen(ui);
}

/**
 * Opens every section, and every tab of the `objects`. Returns the changes and the commands that
 * they offer.
 */
async function tour(ui: Dashboard, objects: Record<string, string>, hidden?: RegExp) {
  const { page } = ui;
  const offers = new Set<string>();
  const look = async () => {
    // The page draws the new view within a frame.
    await page.evaluate("new Promise((drawn) => requestAnimationFrame(() => setTimeout(drawn)))");
    await eventually(0, () => page.locator(".skeleton").count());
    const text = await page.innerText("main");
    assert.doesNotMatch(text, /bank|has a bug|needs the role/, page.url());
    if (hidden) assert.doesNotMatch(text, hidden, page.url());
    for (const offer of await page.locator(OFFERS).allInnerTexts()) offers.add(offer.trim());
  };
  const follow = async (navigation: string) => {
    const links = page.getByRole("navigation", { name: navigation }).getByRole("link");
    await links.first().waitFor();
    for (const to of await links.all()) {
      await to.click();
      await look();
    }
  };
  await follow("Sections");
  for (const [section, name] of Object.entries(objects)) {
    await ui.visit(section, name);
    await see(page.locator("h1"), name);
    await follow("Tabs");
  }
  return offers;
}

async function deployer(ui: Dashboard) {
  await ui.page.goto(await link("dan"));
  await see(account(ui), "deployer of shop");
  // Dan only looks at `blog`, and no node is his.
  const elsewhere = await tour(ui, { Stacks: "blog", Services: "blog_web", Nodes: "manager1" });
  const buttons = [...elsewhere].filter((offer) => !offer.startsWith("shoal svc update"));
  assert.deepEqual(buttons.sort(), ["Add a route", "New config", "New secret", "New stack"]);
  await ui.visit("Services", "shop_web");
  await ui.act("Rebalance shop_web", "svc rebalance shop_web");

  const plan = async () => {
    const headers = { Authorization: `Bearer ${localStorage.getItem("token")}` };
    const read = await fetch("/api/shoal/v1/stacks/shop", { headers });
    const body = JSON.stringify({
      File: "services: {web: {image: busybox, volumes: ['/:/host']}}",
      Follows: (await read.json()).Versions.at(-1).DeploymentID,
      Options: { Plan: true },
    });
    return (await fetch("/ui/stacks/shop", { method: "POST", headers, body })).status;
  };
  assert.equal(await ui.page.evaluate(plan), 403, "the page's server has rights of its own");

  const task = await shoal("manager1", "service", "ps", "-q", "--no-trunc", "shop_web");
  await ui.page.goto(`${ORIGIN}/#/tasks/${task}/terminal`);
  await see(ui.page.locator(".xterm"), "/ #");
  await ui.page.keyboard.type("echo $KEY\n");
  await see(ui.page.locator(".xterm"), "hunter2");
  await lockedStack(ui);
  await shoal("manager1", "user", "rm", "dan");
  await loginScreen(ui);
}

/** An admin gives the shop a path of the nodes, which a deployer may not do. */
async function lockedStack(ui: Dashboard) {
  await ui.visit("Services", "shop_web");
  const changes = ui.page.locator("main button.action");
  await changes.first().waitFor();
  const flags = ["--name=shop_agent", "--replicas=0", "--mount=type=bind,source=/etc,target=/host"];
  const label = "--label=com.docker.stack.namespace=shop";
  await shoal(
    "manager1",
    "service",
    "create",
    "-d",
    "--no-resolve-image",
    ...flags,
    label,
    "busybox",
  );
  await eventually(0, () => changes.count());
  await ui.visit("Stacks", "shop");
  await see(ui.page, "Only admins can change this stack now");
  await see(ui.page, "shoal stack allow shop --bind /etc");
}

await test(async () => {
  const ui = await Dashboard.onPort(ORIGIN);
  await ui.step("a viewer", () => viewer(ui));
  await ui.step("a deployer", () => deployer(ui));
});
