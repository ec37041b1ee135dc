// A person at a provider of OpenID Connect, in Chromium. tests/it/security/team/single_sign_on.sh
// runs it.
//
//   confirm URL ACCOUNT         confirms a device's code
//   dashboard ORIGIN ACCOUNT    logs in to the dashboard, and prints what it then says about the user

import assert from "node:assert/strict";
import { chromium, type Page } from "playwright-core";

const [task, address = "", account = ""] = process.argv.slice(2);
const PAGES_MAX = 6;
const CONFIRMED = /Sign-in Success|Device Login Successful/;

const browser = await chromium.launch({ executablePath: "/usr/bin/chromium-headless-shell" });
try {
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(60_000);
  // The pages of oidc-provider ask for a font from the internet.
  await context.route(/fonts\.googleapis\.com/, (route) => route.abort());
  const page = await context.newPage();
  await page.goto(address);
  await (task === "confirm" ? confirm(page) : dashboard(page));
} finally {
  await browser.close();
}

async function confirm(page: Page) {
  await fillIn(page, page.getByText(CONFIRMED).first());
}

async function dashboard(page: Page) {
  const user = page.getByRole("region", { name: "Account" });
  const refusal = page
    .getByText(/matches this login|start the login again|not started in this tab/i)
    .first();
  const finishing = page.waitForRequest(/login\/browser\/finish$/);
  await page.getByRole("button", { name: "Log in with company" }).click();
  await fillIn(page, user.or(refusal));
  assert.equal(new URL(page.url()).search, "", "the code has stayed in the address");
  console.log(await user.or(refusal).innerText());

  // Whoever has seen that request can't use its code again.
  const finished = await finishing;
  const again = await page.request.post(finished.url(), { data: finished.postDataJSON() });
  assert.equal(again.status(), 403);
}

/** Submits the provider's forms, whichever they are, until `end` is there. */
async function fillIn(page: Page, end: ReturnType<Page["locator"]>) {
  const submit = page.locator("[type=submit]:not([name=abort]):not([name=cancel])").first();
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    await end.or(submit).first().waitFor();
    if (await end.isVisible()) return;
    const name = page.locator("[name=login]:not([type=submit]), [name=username]");
    if (await name.isVisible()) {
      await name.fill(account);
      await page.locator("[name=password]").fill("words");
    }
    await Promise.all([page.waitForEvent("load"), submit.click()]);
  }
  assert.fail(`the login has not ended: ${await page.locator("body").innerText()}`);
}
