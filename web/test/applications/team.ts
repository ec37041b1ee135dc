// An admin writes secrets, sets up alerts, lets a user and a CI job in, and reads the audit
// log.

import assert from "node:assert/strict";
import { deploy } from "../application";
import { type Dashboard, eventually, HOSTILE, see, shoal } from "../harness";

const run = (...words: string[]) => shoal("manager1", ...words);

const STACK = `
services:
  hook:
    image: busybox
    stop_signal: KILL
    command: sh -c 'mkdir -p /www/cgi-bin; printf "#!/bin/sh\\ncat >>/received; echo" >/www/cgi-bin/alert; chmod +x /www/cgi-bin/alert; exec httpd -f -p 80 -h /www'
    ports: [{ target: 80, published: 9351, mode: host }]
    secrets: [team-key]
    x-secret-env: { TOKEN: token }
    configs: [team-motto]
    deploy:
      placement: { constraints: [node.hostname == manager1] }
      update_config: { monitor: 100ms }
secrets:
  team-key: { external: true }
  token: { content: from-the-file }
configs:
  team-motto: { external: true }
`;

/** Fills the fields of the open dialog, by their labels. */
async function fill(ui: Dashboard, values: Record<string, string>) {
  for (const [label, value] of Object.entries(values)) {
    await ui.page.getByRole("dialog").getByLabel(label, { exact: true }).fill(value);
  }
}

/** Agrees to the open dialog, and returns what it hands over. */
async function receive(ui: Dashboard, command: string) {
  const dialog = ui.page.getByRole("dialog");
  await see(dialog.locator(".command"), command);
  await dialog.getByRole("button").last().click();
  await dialog.getByRole("button", { name: "Done" }).waitFor();
  const value = await dialog.locator(".command code").innerText();
  await dialog.getByRole("button", { name: "Done" }).click();
  return value;
}

async function secrets(ui: Dashboard) {
  const read = (path: string) => run("svc", "exec", "team_hook", "cat", path);
  await ui.visit("Secrets");
  await ui.ask("New secret");
  await fill(ui, { Name: "team-key", Data: "first-ключ" });
  await ui.confirm("secret create team-key -");
  await ui.ask("New config");
  await fill(ui, { Name: "team-motto", Data: HOSTILE });
  await ui.confirm("config create team-motto -");
  await deploy("team", STACK);
  assert.equal(await read("/run/secrets/team-key"), "first-ключ");

  await see(ui.row("team-key"), "team_hook");
  await see(ui.row("team_token"), "team_hook");
  await see(await ui.ask("Replace team_token"), "The next deployment of team undoes this");
  // A dialog does not follow the user to another page.
  await ui.page.evaluate(`location.hash = "#/alerts"`);
  await ui.page.getByRole("dialog").waitFor({ state: "detached" });
  await ui.visit("Secrets");
  const dialog = await ui.ask("Replace team-key");
  await see(dialog, "are replaced: team_hook");
  await fill(ui, { Data: "second-key" });
  await ui.checkView("secret-replace");
  await ui.confirm("secret update team-key -");
  await eventually("second-key", () => read("/run/secrets/team-key"));
  await ui.checkView("secrets");
  await ui.follow("team-key");
  await see(ui.page, "Used by");
  assert.doesNotMatch(await ui.page.content(), /first-ключ|second-key/);

  await ui.visit("Secrets", "team-motto");
  await see(ui.card("Data"), HOSTILE);
  await ui.checkView("config");
  await ui.ask("Edit team-motto");
  await fill(ui, { Data: "two\nlines" });
  await ui.confirm("config update team-motto -");
  await eventually("two\nlines", () => read("/team-motto"));
}

async function alerts(ui: Dashboard) {
  await eventually("", () =>
    run("svc", "exec", "team_hook", "wget", "-q", "-O-", "127.0.0.1/cgi-bin/alert"),
  );
  await ui.visit("Alerts");
  // A receiver that nothing reaches is not reported as fine.
  const dialog = await ui.ask("Add a receiver");
  await fill(ui, { URL: "http://127.0.0.1:9/hidden-topic", Name: "team-dead" });
  await dialog.getByLabel("Type").selectOption("ntfy");
  await dialog.getByRole("button", { name: "Add", exact: true }).click();
  await see(dialog, "test message could not be delivered");
  await ui.checkView("receiver-dead");
  await ui.page.keyboard.press("Escape");
  await ui.act("Remove team-dead", "alert rm team-dead");

  await ui.ask("Add a receiver");
  await fill(ui, {
    URL: "http://127.0.0.1:9351/cgi-bin/alert?hidden-topic",
    Name: "team-hook",
  });
  assert.match(await receive(ui, "alert add --name=team-hook -"), /^whsec_/);
  assert.match(await run("svc", "exec", "team_hook", "cat", "/received"), /"type":"test"/);
  await ui.act("Test team-hook", "alert test team-hook");

  await ui.ask("Add a silence");
  await fill(ui, { Subject: "team*", Comment: HOSTILE });
  await ui.confirm("alert silence --for=2h");
  assert.match(await run("alert", "silences"), /team\*/);
  await see(ui.card("Silences"), HOSTILE);
  await ui.checkView("alerts");
  assert.doesNotMatch(await ui.page.content(), /hidden-topic|whsec_/);
  await ui.act("End the silence of team*", "alert unsilence");
  assert.doesNotMatch(await run("alert", "silences"), /team\*/);
  await ui.act("Remove team-hook", "alert rm team-hook");
}

async function people(ui: Dashboard) {
  await ui.visit("People");
  await ui.ask("Open the access port");
  await ui.page.getByRole("dialog").getByRole("button", { name: "Open" }).click();
  await see(ui.page, "The access port is open");
  await ui.page.keyboard.press("Escape");
  const dialog = await ui.ask("Invite a user");
  await dialog.getByLabel("Role").selectOption("deployer");
  await fill(ui, { Name: "dana", Stacks: "team, blog*", "Host names": "team.example.com" });
  await ui.checkView("invite");
  const invitation = await receive(ui, "--role=deployer --stack=team '--stack=blog*'");
  assert.match(invitation, /^shoal user login \S+$/);
  await ui.ask("New token");
  await fill(ui, { Name: "team-ci", Stacks: "team" });
  const token = await receive(ui, "token create --role=viewer --stack=team --expires=90d team-ci");
  await see(ui.row("team-ci"), "viewer of team");
  await see(ui.row("dana"), "Invited");
  await ui.checkView("people");
  assert.ok(token && !(await ui.page.content()).includes(token));
  await ui.act("Remove team-ci", "token rm team-ci");
  assert.doesNotMatch(await run("token", "ls"), /team-ci/);

  await ui.follow("dana");
  await ui.ask("Grant a role");
  await fill(ui, { Stacks: "wiki" });
  await ui.confirm("user grant --role=viewer --stack=wiki dana");
  await see(ui.card("Roles"), "Viewer of wiki");
  await ui.checkView("person");
  await ui.page.getByRole("button", { name: /^Revoke deployer/ }).click();
  await ui.confirm("user revoke --role=deployer");
  await ui.act("Revoke the invitation of dana", "user rm --login=");
  const left = await run("user", "ls", "dana");
  assert.match(left, /wiki/);
  assert.doesNotMatch(left, /deployer|invitation/);
  await ui.act("Remove dana", "user rm dana");
  await see(ui.page, "There is no such user or token");
}

async function audit(ui: Dashboard) {
  await ui.visit("Audit");
  await see(ui.row("Create token").first(), "team-ci");
  await ui.checkView("audit");
  await ui.page.getByLabel("Object", { exact: true }).fill("dana");
  await eventually(0, () => ui.row("team-ci").count());
  await see(ui.row("Invite user").first(), "Accepted");
}

export async function team(ui: Dashboard) {
  for (const part of [secrets, alerts, people, audit]) await part(ui);
  await ui.visit("People");
  await ui.act("Close the port", "access close");
  await see(ui.page, "Users and tokens connect through it, so open it first");
  await run("stack", "rm", "team");
  await run("secret", "rm", "team-key");
  await run("config", "rm", "team-motto");
}
