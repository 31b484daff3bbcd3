// Uses the dashboard as an analyst does: in Chromium, on a desktop and on a phone, and with the keyboard alone. axe checks each page
// against WCAG 2.2. It does the same with the site of `runi docs`.
// `test_dashboard.py` runs one journey at a time. With `RUNI_SCREENSHOTS=DIR`, it stores a picture of each page.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const [journey, program, scratch, executablePath] = process.argv.slice(2);
const require = createRequire(import.meta.url);
const { chromium } = require("playwright-core");
const axe = require("axe-core").source;

const MARKUP = "<img src=x onerror=alert(1)></td><script>alert(2)</script>";
const SCREENS = {
  desktop: { viewport: { width: 1280, height: 800 } },
  phone: { viewport: { width: 320, height: 640 }, isMobile: true, hasTouch: true, colorScheme: "dark" },
};

const root = path.join(scratch, "trades");
const options = { cwd: root, env: { ...process.env, XDG_STATE_HOME: path.join(scratch, "state"), NO_COLOR: "1" }, encoding: "utf8" };
delete options.env.RUNI_CLUSTER;
const runi = (...words) => execFileSync(program, words, { ...options, stdio: "pipe" }).trim();
const servers = [];
process.on("exit", () => servers.forEach((server) => server.kill("SIGKILL")));

/** Starts a command that goes on, and returns the first line of this stream that fits. */
function start(words, stream, pattern) {
  const server = spawn(program, words, options);
  servers.push(server);
  return new Promise((resolve, reject) => {
    server.on("exit", (code) => reject(new Error(`\`runi ${words[0]}\` has ended with ${code}`)));
    createInterface(server[stream]).on("line", (line) => pattern.test(line) && resolve(line));
    server[stream === "stdout" ? "stderr" : "stdout"].resume();
  });
}

function replace(file, from, to) {
  const text = fs.readFileSync(path.join(root, file), "utf8");
  assert.ok(text.includes(from), `${file} has no ${from}`);
  fs.writeFileSync(path.join(root, file), text.replace(from, to));
}

fs.cpSync("fixtures/trades", root, { recursive: true });
replace("features/trades.dsl", '"nothing lost"', `"${MARKUP}"`);
replace("features/trades.dsl", "out/gold/notional_by_symbol.csv", "out/gold/<b onclick=x>&notional.csv");
execFileSync("sh", ["-c", "git init -q && git add . && git -c user.name=Ada -c user.email=ada@example.com commit -qm trades"], options);
const addresses = fs.readFileSync(path.join(root, "data/trades.jsonl"), "utf8").match(/[\w.]+@[\w.]+/g);
assert.ok(addresses.length > 10);

const browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });

/** A page that fails the test if a script runs from a name, or if something cannot be loaded. */
async function open(screen) {
  const page = await (await browser.newContext({ ...SCREENS[screen], ignoreHTTPSErrors: true })).newPage();
  page.setDefaultTimeout(120_000);
  page.on("dialog", () => assert.fail("markup in a name was run"));
  page.on("pageerror", (error) => assert.fail(error));
  page.on("console", (message) => assert.doesNotMatch(message.text(), /Content Security Policy|ERR_FILE_NOT_FOUND/));
  return page;
}

async function inspect(page, name, forbidden = "img, [onclick], body script") {
  await page.evaluate(axe);
  const { violations } = await page.evaluate(() => axe.run({ preload: false, rules: { "target-size": { enabled: true } } }));
  assert.deepEqual(violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`), []);
  const width = page.viewportSize().width;
  assert.ok(await page.evaluate((width) => document.documentElement.scrollWidth <= width, width), `${name} is too wide`);
  assert.equal(await page.locator(forbidden).count(), 0, name);
  if (process.env.RUNI_SCREENSHOTS) await page.screenshot({ path: path.join(process.env.RUNI_SCREENSHOTS, `${name}.png`), fullPage: true });
}

/** Follows all links, and inspects the first page of each kind that has the most to show. Returns these kinds. */
async function crawl(page, first, label) {
  const [todo, seen, largest] = [[first], new Set([first]), new Map()];
  for (const address of todo) {
    assert.ok((await page.goto(address)).ok(), address);
    const content = await page.content();
    assert.equal(addresses.find((one) => content.includes(one)), undefined, `${address} shows personal data`);
    const kind = path.basename(new URL(address).pathname).split(/[-.]/)[0];
    if (content.length > (largest.get(kind)?.size ?? 0)) largest.set(kind, { address, size: content.length });
    const links = await page.$$eval("a", (all) => all.map((link) => new URL(link.getAttribute("href"), location).href.split("#")[0]));
    todo.push(...links.filter((link) => !seen.has(link) && seen.add(link)));
  }
  for (const [kind, { address }] of largest) {
    await page.goto(address);
    await inspect(page, `${label}-${kind}`);
  }
  return [...largest.keys()];
}

/** Presses Tab until the element with this text or id has the focus. */
async function tabTo(page, wanted) {
  for (let presses = 0; presses < 200; presses++) {
    await page.keyboard.press("Tab");
    if (await page.evaluate((wanted) => [document.activeElement.id, document.activeElement.textContent].includes(wanted), wanted)) return;
  }
  assert.fail(`the keyboard does not reach ${wanted}`);
}

async function follow(page, text, address) {
  await tabTo(page, text);
  await Promise.all([page.waitForURL(address), page.keyboard.press("Enter")]);
}

/** Why is my data not good, and where does a column come from? */
async function investigate(page, first) {
  await page.goto(first);
  await tabTo(page, "find");
  await page.keyboard.type("GOLD notional");
  await page.keyboard.press("Enter");
  await page.getByRole("status").filter({ hasText: /^1 / }).waitFor();
  await page.waitForLoadState();
  assert.equal(await page.getByRole("row").count(), 2);
  await follow(page, "out/gold/<b onclick=x>&notional.csv", /dataset-/);
  await follow(page, "notional", /columns-/);
  const origin = await page.locator("h2:target ~ .neighbors").first().ariaSnapshot();
  assert.match(origin, /Upstream[^]*link "notional"[^]*out\/silver\/trades/);
  await follow(page, "Quarantine", /quarantine/);
  assert.match(await page.getByRole("table", { name: "Broken rules" }).first().ariaSnapshot(), /cell "quarantine"/);
  await page.getByRole("link", { name: "The run of" }).first().click();
  await page.getByRole("heading", { name: "Where the rows went" }).waitFor();
  assert.equal(await page.getByRole("cell", { name: MARKUP }).count(), 1);
}

async function staticSite() {
  runi("run");
  const site = pathToFileURL(runi("dashboard", "--out", path.join(scratch, "site"))).href;
  await investigate(await open("desktop"), site);
  assert.equal((await crawl(await open("phone"), site, "files")).length, 6);
}

async function documentationSite() {
  const documentation = pathToFileURL(runi("docs")).href;
  for (const screen in SCREENS) {
    const page = await open(screen);
    for (const name of ["index", "tutorial", "errors/E0102", "streams"]) {
      await page.goto(new URL(`${name}.html`, documentation).href);
      await inspect(page, `docs-${screen}-${path.basename(name)}`, "body script");
    }
    await page.keyboard.press("/");
    await page.keyboard.type("Masking hashes");
    await page.waitForFunction(() => window.sections);
    await inspect(page, `docs-${screen}-search`, "body script");
    const inTerminal = JSON.parse(runi("docs", "Masking", "hashes", "--format", "json")).map(({ address }) => new URL(address.replace(".md", ".html"), documentation).href);
    assert.deepEqual((await page.$$eval("#results a", (links) => links.map((link) => link.href))).slice(0, inTerminal.length), inTerminal);
    await Promise.all([page.waitForURL(inTerminal[0]), page.keyboard.press("Enter")]);
  }
}

async function deploy() {
  await start(["up", "--listen", "127.0.0.1:0"], "stderr", /Ready/);
  runi("apply", "--wait");
  runi("cluster", "catalog", "out/silver/trades", "--annotate", `known-issue=${MARKUP}`);
}

async function liveDashboard() {
  await deploy();
  const local = `${await start(["dashboard"], "stdout", /^http/)}index.html`;
  await investigate(await open("desktop"), local);
  for (const screen in SCREENS) assert.ok((await crawl(await open(screen), local, screen)).includes("nodes"));
}

async function signIn() {
  await deploy();
  const member = JSON.parse(fs.readFileSync(path.join(scratch, "state/runi/clusters/local.json"))).addresses[0];
  const page = await open("phone");
  await page.goto(`https://${member}`);
  await inspect(page, "sign-in");
  for (const [token, heading] of [["wrong", "alert"], [runi("cluster", "auth", "token"), "status"]]) {
    await page.getByLabel("Token").fill(token);
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByRole(heading).waitFor();
  }
  assert.equal(await page.evaluate(() => document.cookie), "");
  await page.locator("footer a").click();
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByRole("button", { name: "Sign out" }).waitFor({ state: "detached" });
  assert.equal((await page.goto(`https://${member}/dashboard/`)).status(), 401);
}

await { staticSite, documentationSite, liveDashboard, signIn }[journey]();
await browser.close();
process.exit();
