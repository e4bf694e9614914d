// Walks through the dashboard in Chromium, or in the Firefox at CERTUS_FIREFOX: node walk.mjs TOOLS LINK PID DIGITS.
// PID is a worker with a short lifetime, and DIGITS begin the key of an operator who waits.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createRequire } from "node:module";

const [tools, link, sleeper, digits] = process.argv.slice(2);
const require = createRequire(`${tools}/`);
const { chromium, firefox } = require("playwright-core");
const { HtmlValidate } = require("html-validate");
const axe = require("axe-core").source;

const isFull = process.env.CERTUS_BROWSER === "full";
const pictures = process.env.CERTUS_SCREENSHOTS;
const origin = new URL(link).origin;
const PAGES = ["/", "/map", "/nodes/worker/db-1", "/explain?from=web-2&to=db-1", "/explain?code=CT-1108", "/nodes", "/certs",
  "/tokens", "/accounts", "/waiting", "/audit", "/managers", "/rules", "/access", "/access-log", "/workloads", "/workloads/shop", "/certs/db-1", "/search?q=web"];
const VIEWS = [[1280, "light"], [320, "dark"], [1280, "dark"], [375, "light"]];

const isFirefox = "CERTUS_FIREFOX" in process.env;
const browser = isFirefox
  ? // This channel drives an unpatched Firefox, over WebDriver BiDi.
    await firefox.launch({
      channel: "moz-firefox",
      executablePath: process.env.CERTUS_FIREFOX,
      firefoxUserPrefs: { "network.proxy.type": 0, "dom.events.testing.asyncClipboard": true },
      timeout: 120_000,
    })
  : await chromium.launch({
      executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
      args: ["--no-sandbox", "--disable-gpu", "--no-proxy-server"],
      timeout: 120_000,
    });
if (isFirefox) {
  // Playwright sets the colour scheme of every context, by a command that Firefox 157 lacks.
  const session = Object.getPrototypeOf(browser._connection.toImpl(browser)._browserSession);
  const send = session.send;
  session.send = function (method, ...rest) {
    return method === "emulation.setMediaFeaturesOverride" ? Promise.resolve({}) : send.call(this, method, ...rest);
  };
}
const context = await browser.newContext();
context.setDefaultTimeout(90_000);
const complaints = [];
// The walk provokes an error in a form. For each picture in Firefox, Playwright injects `body {}`, which has this hash.
const EXPECTED = /status of 400|sha256-YjaKGiklmzC6wjXA513HAMmzus8VE61XCOT\+SmwNZWA=/;
const complain = (text) => EXPECTED.test(text) || complaints.push(text);
context.on("console", (message) => complain(message.text()));
context.on("weberror", (error) => complain(String(error.error())));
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

const CRAMPED = `[
  ...[...document.querySelectorAll(".scrolls:has(table)")].filter((box) => box.scrollWidth > box.clientWidth).map(() => "a table scrolls"),
  ...[...document.querySelectorAll("td")].filter((cell) => cell.clientHeight > 260).map((cell) => "a tall cell: " + cell.textContent),
  ...[...document.querySelectorAll("time")].filter((time) => !time.closest("td, dd").innerText.includes(time.dateTime)).map(() => "a time needs hovering"),
]`;

const CLIPPED = `[...document.querySelectorAll(".scrolls:has(td button)")].some((box) => box.scrollWidth > box.clientWidth)`;

async function check(name, views) {
  for (const [width, colorScheme] of views.filter(([, scheme]) => !isFirefox || scheme === "light")) {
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
    if (width > 375) {
      if (await page.evaluate(CLIPPED)) complaints.push(`${where}: a button is clipped`);
      continue;
    }
    // Only the drawing of the map may scroll, and its table has the same rows.
    complaints.push(...(await page.evaluate(CRAMPED)).map((what) => `${where}: ${what}`));
  }
}

for (const [index, path] of PAGES.entries()) {
  const response = await page.goto(origin + path);
  assert.equal(response.status(), 200, path);
  const report = await validator.validateString(await response.text());
  complaints.push(...report.results.flatMap((result) => result.messages.map((one) => `${path}: ${one.message}`)));
  await check(path, isFull ? VIEWS : index < 4 ? [VIEWS[index]] : ["/audit", "/certs"].includes(path) ? [VIEWS[3]] : []);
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
if (!isFirefox) await context.grantPermissions(["clipboard-read", "clipboard-write"]);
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

// A double click gives the first click's result, and the token can be copied.
await page.setViewportSize({ width: 1280, height: 800 });
await page.goto(`${origin}/tokens`);
await page.getByLabel("Lifetime").fill("soon");
await page.getByRole("button", { name: "Preview" }).click();
await page.locator("[aria-invalid][name=lifetime]").fill("1h");
await check("wrong field", isFull ? VIEWS : []);
await page.getByRole("button", { name: "Preview" }).click();
await page.getByText("nothing has changed yet").waitFor();
await page.evaluate(`{ const form = document.querySelector("form.fields"); form.requestSubmit(); setTimeout(() => form.requestSubmit(), 1); }`);
await page.getByRole("heading", { name: "Created a token" }).waitFor();
await check("created", isFull ? VIEWS : []);
await page.getByRole("button", { name: "Copy", exact: true }).first().click();
await page.locator(".copy.done").waitFor();

// A refresh keeps the focus on its row although another row appears above it. An outage keeps the page and its input.
await page.goto(`${origin}/tokens`);
await page.getByLabel("Only for id").fill("half");
await page.getByRole("button", { name: "Revoke" }).last().focus();
const focused = await page.evaluate("document.activeElement.textContent");
/** Makes the next refreshes get the current page after `change`, with this status.
 * @param {string} change
 * @param {number} status */
const answerWith = (change, status) => page.evaluate(`{
  const real = (window.realFetch ??= window.fetch);
  window.fetch = async (address) => new Response((await (await real(address)).text())${change}, { status: ${status} });
}`);
await answerWith(`.replace("<tbody>", '<tbody><tr><td>inserted</td><td><form action="/revoke-token"><button>Revoke other</button></form></td></tr>')`, 200);
await page.getByText("inserted").waitFor();
assert.equal(await page.evaluate("document.activeElement.textContent"), focused);
await answerWith(`.replace(/<main.*/s, '<main><li id="error"><p>No manager answers.</p></li></main>')`, 502);
await page.locator("#stale", { hasText: "No manager answers" }).waitFor();
assert.equal(await page.getByLabel("Only for id").inputValue(), "half");
assert.match(await page.title(), /^Tokens/);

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
