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

const account = (ui: Dashboard) => ui.card("Account");
const loginScreen = (ui: Dashboard) => see(ui.page, "shoal ui --link");

async function viewer(ui: Dashboard) {
  await loginScreen(ui);
  await ui.judge("login");
  const address = await link("vera");
  await ui.page.goto(address);
  await see(account(ui), "viewer of shop");
  assert.doesNotMatch(ui.page.url(), /code=/);
  assert.deepEqual(await ui.page.context().cookies(), []);

  await ui.judge("viewer");
  const sections = ui.page.getByRole("navigation", { name: "Sections" }).getByRole("link");
  for (const section of await sections.all()) {
    await section.click();
    await showsOnlyItsOwn(ui);
  }
  for (const [section, name] of Object.entries({
    Stacks: "shop",
    Services: "shop_web",
    Nodes: "manager1",
  })) {
    await ui.visit(section, name);
    await see(ui.page.locator("h1"), name);
    await showsOnlyItsOwn(ui);
    for (const tab of await ui.page
      .getByRole("navigation", { name: "Tabs" })
      .getByRole("link")
      .all()) {
      await tab.click();
      await showsOnlyItsOwn(ui);
    }
  }
  await ui.visit("Services", "shop_web", "Logs");
  await see(ui.page, "started");
  assert.equal(await ui.page.getByRole("button", { name: /^Scale/ }).count(), 0);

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

/** The view has loaded without a refusal, and without the other stack or an environment. */
async function showsOnlyItsOwn({ page }: Dashboard) {
  await eventually(0, () => page.locator(".skeleton").count());
  assert.doesNotMatch(
    await page.innerText("main"),
    /bank|hunter2|has a fault|needs the role/,
    page.url(),
  );
}

async function deployer(ui: Dashboard) {
  await ui.page.goto(await link("dan"));
  await see(account(ui), "deployer of shop");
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
  await shoal("manager1", "user", "rm", "dan");
  await loginScreen(ui);
}

await test(async () => {
  const ui = await Dashboard.onPort(ORIGIN);
  await ui.step("a viewer", () => viewer(ui));
  await ui.step("a deployer", () => deployer(ui));
});
