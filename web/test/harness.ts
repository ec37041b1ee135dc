// Opens the page of a real `shoal ui` in Chromium, and checks each view of it.
//
// Standard input and output belong to the test in tests/it that owns the hosts.

import axe from "axe-core";
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";
import { gunzipSync } from "node:zlib";
import { chromium, type Locator, type Page } from "playwright-core";

const DEADLINE_MS = 45_000;
const WIDE = { width: 1360, height: 860 };
const NARROW = { width: 390, height: 800 };

/** A directory for screenshots of each view: wide and narrow, light and dark. */
const SCREENSHOTS = process.env.SHOAL_SCREENSHOTS;
/** Serves the page from web/dist, to try a change without building `shoal` again. */
const FRESH_PAGE = process.env.SHOAL_FRESH_PAGE;
/**
 * The digest of the one key that the browser trusts at the access port, whose name leads to
 * loopback.
 */
const PORT_KEY = process.env.PORT_KEY;

export const HOSTILE = process.env.HOSTILE ?? "";

const hostArguments = (host: string) => [
  `--host=unix://${process.env.HOSTS}/${host}/run/shoal.sock`,
];

export async function shoal(host: string, ...words: string[]) {
  const all = [...hostArguments(host), ...words];
  return (await promisify(execFile)(process.env.SHOAL!, all)).stdout.trim();
}

/** Switches a host off. */
export async function kill(host: string) {
  console.log(`kill ${host}`);
  await once(process.stdin.resume(), "data");
}

export async function eventually<T>(expected: T, read: () => Promise<T>) {
  for (const endMs = Date.now() + DEADLINE_MS; ; await pause(100)) {
    try {
      return assert.deepEqual(await read(), expected);
    } catch (error) {
      if (Date.now() > endMs) throw error;
    }
  }
}

export const see = (where: Page | Locator, text: string | RegExp) =>
  where.getByText(text).filter({ visible: true }).first().waitFor();

const cleanups: (() => unknown)[] = [];
const browser = await chromium.launch({
  executablePath: "/usr/bin/chromium-headless-shell",
  args: [
    "--disable-gpu",
    ...(FRESH_PAGE ? ["--disable-features=LocalNetworkAccessChecks"] : []),
    ...(PORT_KEY
      ? [
          `--ignore-certificate-errors-spki-list=${PORT_KEY}`,
          "--no-proxy-server",
          "--host-resolver-rules=MAP *.test 127.0.0.1",
        ]
      : []),
  ],
});

export class Dashboard {
  /** Exceptions, and whatever the content security policy has refused. */
  private readonly faults: string[] = [];
  private views = 0;

  private constructor(
    readonly page: Page,
    /** The link that was used to log in. */
    readonly link: string,
    readonly stopServer: () => void,
  ) {
    page.setDefaultTimeout(DEADLINE_MS);
    page.on("pageerror", (error) => this.faults.push(`${error.stack}`));
    page.on("dialog", (dialog) => this.faults.push(`a dialog: ${dialog.message()}`));
    page.on("console", (message) => {
      if (/Content Security Policy|Trusted/.test(message.text())) this.faults.push(message.text());
    });
  }

  static async open(host: string, ...flags: string[]) {
    const words = [...hostArguments(host), "ui", "--no-open", ...flags];
    const server = spawn(process.env.SHOAL!, words, { stdio: ["ignore", "pipe", "inherit"] });
    cleanups.push(() => server.kill());
    const first = await createInterface(server.stdout)[Symbol.asyncIterator]().next();
    const link = first.value ?? "`shoal ui` has ended";
    assert.match(link, /^http:/);
    const dashboard = new Dashboard(await newPage(), link, () => server.kill());
    await dashboard.page.goto(link);
    return dashboard;
  }

  /** Opens an address of the access port. */
  static async onPort(address: string) {
    const dashboard = new Dashboard(await newPage(), address, () => {});
    await dashboard.page.goto(address);
    return dashboard;
  }

  /** Runs one part of a test, and says what the page showed if it fails. */
  async step(name: string, work: () => Promise<unknown>) {
    const startMs = Date.now();
    try {
      await work();
      assert.deepEqual(this.faults, []);
    } catch (error) {
      console.error(`${name}: the page shows\n${await this.page.innerText("body")}`, this.faults);
      throw error;
    }
    console.error(`${name}: ${Date.now() - startMs} ms`);
  }

  /** Follows links by their texts, beginning with one of the navigation. */
  async visit(section: string, ...links: string[]) {
    await this.page.getByRole("navigation", { name: "Sections" }).getByText(section).click();
    // The previous page stays until the browser has dispatched the change of the address.
    await this.page.getByRole("heading", { level: 1, name: section }).waitFor();
    for (const name of links) await this.follow(name);
  }

  follow(name: string) {
    return this.page.locator("main").getByRole("link", { name, exact: true }).first().click();
  }

  card(name: string) {
    return this.page.getByRole("region", { name, exact: true });
  }

  row(text: string | RegExp) {
    return this.page.getByRole("row").filter({ hasText: text });
  }

  event(text: string | RegExp) {
    return this.page.locator(".timeline li").filter({ hasText: text });
  }

  /** Opens the dialog of an action. */
  async ask(button: string) {
    await this.page.getByRole("button", { name: button, exact: true }).click();
    return this.page.getByRole("dialog");
  }

  /** Checks the command that the open dialog shows, and agrees. */
  async confirm(command: string) {
    const dialog = this.page.getByRole("dialog");
    await see(dialog.locator(".command"), command);
    await dialog.getByRole("button").last().click();
    await dialog.waitFor({ state: "detached" });
  }

  async act(button: string, command: string) {
    await this.ask(button);
    await this.confirm(command);
  }

  /** The view has loaded, fits a phone, and axe finds nothing serious. The themes take turns. */
  async checkView(view: string) {
    const { page } = this;
    await eventually(0, () => page.locator(".skeleton").count());
    await page.emulateMedia({ colorScheme: this.views++ % 2 ? "dark" : "light" });
    await page.evaluate(`window.axe || void (() => { ${axe.source} })()`);
    const { violations } = await page.evaluate<axe.AxeResults>(
      `axe.run({ resultTypes: ["violations"], preload: false })`,
    );
    const serious = violations
      .filter((it) => it.impact === "serious" || it.impact === "critical")
      .map((it) => `${view}: ${it.id}: ${it.nodes[0]?.html}: ${it.nodes[0]?.failureSummary}`);
    assert.deepEqual(serious, []);
    assert.equal(await page.locator("main img").count(), 0, "hostile text has become markup");

    await page.setViewportSize(NARROW);
    const tooWide = () =>
      [...document.querySelectorAll("html, .card, dialog")]
        .filter((it) => it.scrollWidth > it.clientWidth + 1)
        .map((it) => it.textContent.slice(0, 60));
    await eventually([], () => page.evaluate(tooWide));
    await this.photograph(`${view}-narrow`);
    await page.setViewportSize(WIDE);
    await this.photograph(`${view}-wide`);
  }

  private async photograph(name: string) {
    for (const colorScheme of SCREENSHOTS ? (["dark", "light"] as const) : []) {
      await this.page.emulateMedia({ colorScheme });
      // A picture of the whole page changes the window's size, which these two react to.
      const fullPage = !(await this.page.locator("dialog, .xterm").count());
      await this.page.screenshot({ path: `${SCREENSHOTS}/${name}-${colorScheme}.png`, fullPage });
    }
  }
}

/** A page of a browser that has never seen the dashboard. */
export async function newPage() {
  const page = await browser.newPage({ viewport: WIDE, reducedMotion: "reduce" });
  if (!FRESH_PAGE) return page;
  await page.route(/:\d+\/[\w.-]*(#.*)?$/, async (route) => {
    const name = new URL(route.request().url()).pathname.slice(1) || "index.html";
    const body = gunzipSync(readFileSync(new URL(`../dist/${name}.gz`, import.meta.url)));
    const type = { js: "text/javascript", css: "text/css", svg: "image/svg+xml" };
    const contentType = type[name.split(".").at(-1) as keyof typeof type] ?? "text/html";
    const policy = (await route.fetch()).headers()["content-security-policy"] ?? "";
    await route.fulfill({ body, contentType, headers: { "content-security-policy": policy } });
  });
  return page;
}

/** Runs a test, and leaves no process behind. */
export async function test(body: () => Promise<void>) {
  try {
    await body();
  } finally {
    for (const cleanup of cleanups) cleanup();
    await browser.close();
    process.stdin.destroy();
  }
}
