// A stack's picture, its file, its releases, and a canary that fails.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, writeFileSync } from "node:fs";
import { visit } from "../application";
import { type Dashboard, eventually, HOSTILE, see, shoal } from "../harness";

const STACK = "bakery";
const HOST = "bakery.localhost";

/** The page `/cgi-bin/order` answers with the status `STATUS`. */
const FILE = `# The bakery takes orders.
x-base: &base
  image: busybox
  stop_signal: KILL

services:
  # Clients come here.
  web:
    <<: *base
    command:
      - sh
      - -c
      - |
        mkdir /tmp/cgi-bin && cd /tmp/cgi-bin
        printf '#!/bin/sh\\necho "HTTP/1.0 %s X"; echo; echo baking >&2' $$STATUS >order
        chmod +x order; exec httpd -f -p 8080 -h /tmp
    environment:
      STATUS: \${STATUS} # from .env
      GREETING: hello
    x-routes: [${HOST}:8080, www.${HOST}:8080]
    depends_on:
      migrate: { condition: service_completed_successfully }
      db: { condition: service_started }
    deploy:
      update_config: { monitor: 100ms }
      rollback_config: { monitor: 100ms }
  migrate:
    build: .
    command: "true"
    depends_on: [db]
  db:
    <<: *base
    command: sleep 9999
    secrets: [password]
    volumes: [data:/data]
  mailer:
    <<: *base
    command: sleep 9999
    deploy: { replicas: 0 }

volumes:
  data:
secrets:
  password:
    content: hunter2 # it was hunter1
`;

const history = (field: string) =>
  shoal("manager1", "stack", "history", `--format={{.${field}}}`, STACK);

/** Makes a repository with the application, and returns the function that deploys it. */
function checkOut() {
  const directory = mkdtempSync(`${STACK}-`);
  writeFileSync(`${directory}/compose.yaml`, FILE);
  writeFileSync(`${directory}/Dockerfile`, "FROM busybox\nRUN echo kneading the dough\n");
  const git = (...words: string[]) =>
    execFileSync("git", [
      "-C",
      directory,
      "-c",
      "user.name=T",
      "-c",
      "user.email=t@test",
      ...words,
    ]);
  git("init", "--quiet", "--initial-branch=ovens");
  git("add", ".");
  git("commit", "--quiet", "--message", `Take orders ${HOSTILE}`);
  return (status: number, ...flags: string[]) => {
    writeFileSync(`${directory}/.env`, `STATUS=${status}\n`);
    const file = `--compose-file=${directory}/compose.yaml`;
    const options = ["--resolve-image=never", "--variables=local", file];
    return shoal("manager1", "stack", "deploy", ...options, ...flags, STACK);
  };
}

async function picture(ui: Dashboard) {
  await ui.visit("Stacks");
  await see(ui.row(HOST), "Take orders");
  await ui.checkView("stacks");
  await ui.follow(STACK);
  const rows = ui.card("Services").getByRole("listitem");
  const links = (row: number) => rows.nth(row).getByRole("link").allInnerTexts();
  const web = ["bakery_web", "bakery_db", "bakery_migrate", HOST, `www.${HOST}`];
  await eventually(web, () => links(0));
  await eventually(["bakery_db", "bakery_data"], () => links(2));
  const site = rows.getByRole("link", { name: HOST, exact: true });
  assert.equal(await site.getAttribute("href"), `https://${HOST}/`);
  await eventually(["bakery_mailer"], () => links(3));
  await ui.checkView("stack-picture");
  await ui.follow("bakery_db");
  await see(ui.card("Volumes"), "bakery_data");
  await ui.checkView("service-with-data");
  await see(await ui.ask("Remove bakery_db"), /Other services depend on it: .*bakery_web/);
  await ui.page.keyboard.press("Escape");
  await ui.visit("Stacks", STACK);
}

async function file(ui: Dashboard) {
  await ui.follow("File");
  const editor = ui.page.getByLabel("Compose file");
  const text = await editor.inputValue();
  const asWritten = FILE.slice(0, FILE.indexOf("  migrate:\n")).replace("${STATUS}", '"${STATUS}"');
  assert.equal(text.slice(0, asWritten.length), asWritten);
  assert.doesNotMatch(text, /hunter/);
  await ui.checkView("stack-file");
  const review = await ui.ask("Review and deploy");
  await see(review, "No task changes.");
  assert.doesNotMatch(await review.innerText(), /images are not built/);
  await ui.page.keyboard.press("Escape");
  await editor.fill(text.replace("GREETING: hello", "GREETING: welcome # friendlier"));
  await ui.act("Review and deploy", `stack deploy -c compose.yaml ${STACK}`);
  await eventually("completed\ncompleted", () => history("State"));
  assert.match(await history("Message"), /Edited in the dashboard$/);
  const password = ["service", "exec", "bakery_db", "cat", "/run/secrets/password"];
  assert.equal(await shoal("manager1", ...password), "hunter2");
  await ui.follow("Variables");
  await see(ui.row("STATUS"), "Deployed");
  await ui.checkView("stack-variables");
}

async function canary(ui: Dashboard) {
  await ui.visit("Stacks", STACK);
  const card = ui.card("Canary");
  const mainButtons = () => card.locator("button.primary").allInnerTexts();
  await see(card, "too early to tell");
  assert.deepEqual(await mainButtons(), []);
  assert.ok((await visit(HOST, "/cgi-bin/order", 60)).includes(500));
  await see(card.getByRole("alert"), "The canary is failing");
  assert.deepEqual(await mainButtons(), ["Abort"]);
  await see(ui.card("Services"), "Canary failing");
  await ui.checkView("stack-canary");
  await see(await ui.ask(`Promote the canary of ${STACK}`), "all clients get the failing version");
  await ui.page.keyboard.press("Escape");
  await ui.visit("Overview");
  const summary = ui.card(`Application ${STACK}`);
  await see(summary, /\d+ of \d+ requests failed/);
  await eventually(["Abort"], () => summary.locator("button.primary").allInnerTexts());
  assert.doesNotMatch(await summary.innerText(), /bakery_mailer/);
  await ui.checkView("overview-canary");
  await ui.follow(STACK);
  await card.waitFor();
  await ui.act(`Abort the deployment of ${STACK}`, `stack abort ${STACK}`);
  await see(ui.card("Deployment"), /^Rolled back$/);
  assert.deepEqual(await visit(HOST, "/cgi-bin/order", 4), [200, 200, 200, 200]);
  await see(ui.page.locator(".page-head"), "version 3: rolled back");
  await ui.checkView("stack-rolled-back");
}

/** The canary's task has ended by now. */
async function failedRequests(ui: Dashboard) {
  await ui.follow("Requests");
  const path = ui.page.getByRole("listitem").filter({ hasText: `GET ${HOST}/cgi-bin/order` });
  await see(path, /^500$/);
  await ui.checkView("requests");
  await ui.follow("Read the log");
  await see(ui.page.getByRole("group", { name: "Log" }), "baking");
  await see(ui.page, "bakery_web, version 3");
  await ui.checkView("request");
  const id = await ui.page.locator(".page-head code").innerText();
  await ui.visit("Requests");
  await ui.page.getByLabel("Request id").fill(id);
  await see(path, /^1 request to bakery_web/);
  await ui.visit("Stacks", STACK);
}

async function releases(ui: Dashboard) {
  await ui.follow("Releases");
  const first = ui.card("Version 1");
  await see(first, /Commit [0-9a-f]{7} on ovens/);
  await see(ui.card("Version 2"), "The services were rolled back to it");
  await see(ui.card("Version 3").getByRole("status"), /aborted/);
  await first.getByText("Build log").click();
  await see(first, "kneading the dough");
  await ui.card("Version 2").getByText("Changes to the file").click();
  await see(ui.card("Version 2").locator(".added"), "# friendlier");
  await ui.checkView("stack-releases");
  await ui.act("Roll back to version 1", `stack rollback --to=1 ${STACK}`);
  await see(ui.card("Version 4"), "A rollback to version 1.");
  assert.match(await history("Note"), /rollback to 1/);
}

export async function stack(ui: Dashboard) {
  const deploy = checkOut();
  try {
    await deploy(200);
    await picture(ui);
    await file(ui);
    await deploy(500, "--canary=50%");
    await canary(ui);
    await failedRequests(ui);
    await releases(ui);
  } finally {
    await shoal("manager1", "stack", "rm", STACK);
  }
}
