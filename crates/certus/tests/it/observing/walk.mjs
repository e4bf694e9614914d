// Walks through the dashboard in Chromium: node walk.mjs TOOLS LINK PID DIGITS.
// PID is a worker with a short lifetime, and DIGITS begin the key of an operator who waits.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createRequire } from "node:module";

const [tools, link, sleeper, digits] = process.argv.slice(2);
const require = createRequire(`${tools}/`);
const { chromium } = require("playwright-core");
const { HtmlValidate } = require("html-validate");
const axe = require("axe-core").source;

const isFull = process.env.CERTUS_BROWSER === "full";
const pictures = process.env.CERTUS_SCREENSHOTS;
const origin = new URL(link).origin;
const PAGES = ["/", "/map", "/nodes/worker/db-1", "/explain?from=web-2&to=db-1", "/explain?code=CT-1108", "/nodes", "/certs",
  "/tokens", "/accounts", "/waiting", "/audit", "/managers", "/rules", "/workloads", "/workloads/shop", "/certs/db-1", "/search?q=web"];
const VIEWS = [[1280, "light"], [320, "dark"], [1280, "dark"], [320, "light"]];

const browser = await chromium.launch({
  executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
  args: ["--no-sandbox", "--disable-gpu", "--no-proxy-server"],
  timeout: 120_000,
});
const context = await browser.newContext();
context.setDefaultTimeout(90_000);
const complaints = [];
context.on("console", (message) => complaints.push(message.text()));
context.on("weberror", (error) => complaints.push(String(error.error())));
context.on("request", (request) => request.url().startsWith(origin) || complaints.push(request.url()));

// A worker that misses its renewal appears without a reload.
const first = await context.newPage();
await first.goto(link);
assert.equal(first.url(), `${origin}/`);
await first.getByRole("link", { name: "Roots" }).focus();
process.kill(Number(sleeper), "SIGSTOP");
const alarm = first.locator(".messages li", { hasText: /CT-3307|CT-3322/ }).filter({ hasText: "sleeper" });

const page = await context.newPage();
const validator = new HtmlValidate({ extends: ["html-validate:standard"] });

async function check(name, views) {
  for (const [width, colorScheme] of views) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    const where = `${name} at ${width}, ${colorScheme}`;
    if (pictures) {
      const path = `${pictures}/${name.replace(/\W+/g, "-").replace(/^-/, "") || "overview"}-${width}-${colorScheme}.png`;
      await page.screenshot({ path, fullPage: true, caret: "initial" });
    }
    const found = await page.evaluate(`${axe}; axe.run({ preload: false })`);
    complaints.push(...found.violations.map((one) => `${where}: ${one.id}: ${one.nodes[0].html}`));
    if ((await page.evaluate("document.documentElement.scrollWidth")) > width) complaints.push(`${where}: scrolls sideways`);
  }
}

for (const [index, path] of PAGES.entries()) {
  const response = await page.goto(origin + path);
  assert.equal(response.status(), 200, path);
  const report = await validator.validateString(await response.text());
  complaints.push(...report.results.flatMap((result) => result.messages.map((one) => `${path}: ${one.message}`)));
  await check(path, isFull ? VIEWS : index < 4 ? [VIEWS[index]] : []);
}
await first.bringToFront();
await alarm.waitFor();
if (isFull) {
  await page.goto(origin);
  await check("broken", VIEWS);
}
process.kill(Number(sleeper), "SIGCONT");
await alarm.waitFor({ state: "detached" });
assert.equal(await first.evaluate("document.activeElement.textContent"), "Roots", "the refresh took the focus");

// The search box finds a node, and a button copies the command of its page.
await page.bringToFront();
await context.grantPermissions(["clipboard-read", "clipboard-write"]);
await page.getByRole("searchbox").fill("db-");
await page.keyboard.press("Enter");
await page.getByRole("link", { name: "db-1" }).click();
await page.getByRole("heading", { name: "db-1" }).waitFor();
await page.getByRole("button", { name: "Copy the command" }).first().click();
await page.locator(".copy.done").waitFor();
assert.equal(await page.evaluate("navigator.clipboard.readText()"), "certus explain worker/db-1");
const overflows = `[...document.querySelectorAll(".party text")].filter((text) => text.getBBox().width > 156).length`;
assert.equal(await page.evaluate(overflows), 0);

// The keyboard alone revokes a node, after the dry run.
async function press(label) {
  for (let tabs = 0; !(await page.evaluate("document.activeElement.closest('button')?.textContent ?? ''")).startsWith(label); tabs++) {
    assert.ok(tabs < 60, `Tab does not reach ${label}`);
    await page.keyboard.press("Tab");
  }
  assert.notEqual(await page.evaluate("getComputedStyle(document.activeElement).outlineStyle"), "none");
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}
await page.bringToFront();
await page.goto(`${origin}/nodes/worker/web-2`);
await press("Revoke");
await page.getByText("nothing has changed yet").waitFor();
await check("dry run", isFull ? VIEWS : []);
await press("Revoke now");
await page.getByRole("heading", { name: "Revoked web-2" }).waitFor();
await check("revoked", isFull ? VIEWS : []);

// Nine tabs load, and forms need no script.
const plain = await browser.newContext({ javaScriptEnabled: false, storageState: { cookies: await context.cookies(), origins: [] } });
plain.setDefaultTimeout(90_000);
if (isFull) {
  const tabs = await Promise.all(PAGES.slice(0, 9).map(async (path) => (await (await context.newPage()).goto(origin + path)).status()));
  assert.deepEqual(tabs, Array(9).fill(200));
}
const bare = await plain.newPage();
for (const [path, button, confirm, heading] of [
  ["/tokens", "Preview", "Create now", "Created a token"],
  ["/tokens", "Revoke", "Revoke now", "Revoked token"],
  ["/nodes/worker/web-1", "Rotate", "Rotate now", "Told web-1 to renew"],
  ["/waiting", "Approve", "Approve now", "Approved client bob"],
]) {
  await bare.goto(origin + path);
  await bare.getByRole("button", { name: button }).first().click();
  if (path === "/waiting") await bare.getByLabel("digits of the key").fill(digits);
  await bare.getByRole("button", { name: confirm }).click();
  await bare.getByRole("heading", { name: heading }).waitFor();
}
await browser.close();
assert.deepEqual(complaints, []);
