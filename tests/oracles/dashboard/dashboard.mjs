// Uses the dashboard as an analyst does: in Chromium, on a desktop and on a phone, and with the keyboard alone. axe checks each page
// against WCAG 2.2. It does the same with the site of `runi docs`.
// `test_dashboard.py` runs one journey at a time. With `RUNI_SCREENSHOTS=DIR`, it stores a picture of each page.

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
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

/** Searches the whole graph for a column, traces it, and moves around. */
async function exploreGraph(page, first) {
  await page.goto(first);
  await follow(page, "Lineage", /graph/);
  await tabTo(page, "find");
  await page.keyboard.type("gold <b notional");
  await page.keyboard.press("Enter");
  const panel = page.locator("#selection");
  await panel.getByRole("button", { name: "notional", exact: true }).click();
  assert.match(await panel.ariaSnapshot(), /Column notional[^]*Upstream[^]*out\/silver\/trades: notional/);
  const traced = async () => (await page.locator("svg .traced .detail").allTextContents()).sort();
  assert.ok((await traced()).some((columns) => columns.includes("price")), "the trace reaches the input");
  await inspect(page, "graph-trace");

  const before = await traced();
  await page.reload();
  assert.deepEqual(await traced(), before, "the URL keeps the selection");

  const view = async () => (await page.locator("svg.lineage").getAttribute("viewBox")).split(" ").map(Number);
  const [x, , width] = await view();
  const frame = await page.locator("svg.lineage").boundingBox();
  await page.mouse.move(frame.x + 10, frame.y + 10);
  await page.mouse.down();
  await page.mouse.move(frame.x + 110, frame.y + 10, { steps: 4 });
  await page.mouse.up();
  assert.ok((await view())[0] < x, "dragging pans");
  assert.deepEqual(await traced(), before, "dragging is no click");
  await page.getByRole("button", { name: "Zoom in" }).click();
  assert.ok((await view())[2] < width);

  const labels = page.locator("svg text:visible");
  const nodes = await page.locator("svg a").count();
  for (let clicks = 0; clicks < 4; clicks++) await page.getByRole("button", { name: "Zoom in" }).click();
  assert.ok((await labels.count()) < 2 * nodes, "only the nodes in view have labels");
  await page.getByRole("button", { name: "Fit" }).click();
  assert.equal(await labels.count(), 2 * nodes);

  await page.locator("svg.lineage").click({ position: { x: 2, y: 2 } });
  assert.deepEqual(await traced(), [], "a click on the background ends the trace");
  assert.equal(await page.locator("svg .dimmed, svg .selected").count(), 0);
  assert.equal(await page.locator("svg .detail", { hasText: "price" }).count(), 0);
  await Promise.all([page.waitForURL(/dataset-/), page.locator("svg a").first().dblclick()]);
}

async function staticSite() {
  runi("run");
  const site = pathToFileURL(runi("dashboard", "--out", path.join(scratch, "site"))).href;
  await investigate(await open("desktop"), site);
  await exploreGraph(await open("desktop"), site);
  const kinds = await crawl(await open("phone"), site, "files");
  assert.deepEqual(kinds.sort(), ["columns", "dataset", "graph", "groups", "index", "intervals", "quarantine", "run", "runs"]);
}

const day = (before) => new Date(Date.now() - before * 86_400_000).toISOString().slice(0, 10);
const [FIRST_DAY, BAD_DAY, LAST_DAY] = [3, 2, 1].map(day);

function write(file, text) {
  fs.mkdirSync(path.dirname(path.join(options.cwd, file)), { recursive: true });
  fs.writeFileSync(path.join(options.cwd, file), text);
}

const writeDay = (date, divisor) => write(`data/${date}.csv`, `day,n\n${date},${divisor}\n`);

/** Switches to a workspace with the daily chain load → clean → daily → report, in which `load` fails on one day. */
function useChain() {
  options.cwd = path.join(scratch, "chain");
  const scenario = (name, source, query) =>
    `Scenario: ${name}\n  @interval(day)\n  @source(${source}, contract=Row) as rows\n  @do ${query}\n  @sink(type=delta, path="out/${name}", mode=append)\n\n`;
  const copy = (name, from) => scenario(name, `type=delta, path="out/${from}"`, "select day, n from rows where day >= $start and day < $end");
  const load = scenario("load", 'type=csv, path="data/${start}.csv"', "select day, 100 // n as n from rows");

  write("Runi.toml", '[workspace]\nname = "chain"\n');
  write("contracts/row.contract", "Contract: Row\n  day  date\n  n    int64\n");
  write("features/chain.dsl", `Feature: Chain\n\n${load}${copy("clean", "load")}${copy("daily", "clean")}${copy("report", "daily")}`);
  for (const date of [FIRST_DAY, BAD_DAY, LAST_DAY]) writeDay(date, date === BAD_DAY ? 0 : 1);
}

/** Loads each day with a command such as `runi run`. */
function loadDays(...command) {
  for (const date of [FIRST_DAY, BAD_DAY, LAST_DAY]) {
    const { status } = spawnSync(program, [...command, "load+", "--start", date, "--end", date], options);
    assert.equal(status === 0, date !== BAD_DAY, date);
  }
}

const verdict = (page, text) => page.locator(".verdict").filter({ hasText: text }).waitFor();

/** From the link in an alert to the cause, which is three levels upstream, and to a finished backfill. */
async function onCall() {
  useChain();
  await start(["up", "--listen", "127.0.0.1:0"], "stderr", /Ready/);
  runi("apply", "--wait");
  loadDays("runs", "trigger", "--wait");

  const dashboard = await start(["dashboard"], "stdout", /^http/);
  for (const screen in SCREENS) await crawl(await open(screen), `${dashboard}index.html`, `on-call-${screen}`);

  const { id } = JSON.parse(runi("cluster", "catalog", "--format", "json")).find(({ location }) => location === "out/report");
  const [page, report] = [await open("desktop"), await open("desktop")];
  for (const tab of [page, report]) await tab.goto(`${dashboard}dataset-${id}.html`);

  await page.locator(".verdict").getByRole("link", { name: "out/load" }).click();
  await verdict(page, new RegExp(`${BAD_DAY}[^]*zero`, "i"));
  writeDay(BAD_DAY, 1);
  await page.getByRole("button", { name: "Backfill" }).click();
  for (const tab of [page, report]) await verdict(tab, "Good");
  assert.equal(await report.locator(".cells .good").count(), 3);
}

/** An open page follows the runs of another terminal, and outlasts a lost connection. */
async function localDashboard() {
  useChain();
  const page = await open("desktop");
  await page.goto(await start(["dashboard"], "stdout", /^http/));
  await page.getByRole("link", { name: "out/load", exact: true }).click();
  await verdict(page, "No run");

  loadDays("run");
  await verdict(page, "Failed");
  await inspect(page, "local-dataset");
  const [, ...repair] = (await page.locator("code", { hasText: "runi run" }).textContent()).split(" ");

  const graph = await open("desktop");
  await graph.goto(page.url());
  await follow(graph, "Lineage", /graph/);
  await graph.locator("#find").fill("out/load");
  await graph.keyboard.press("Enter");
  await graph.getByRole("button", { name: "Zoom in" }).click();
  await graph.locator("#selection").filter({ hasText: "Failed" }).waitFor();
  const view = await graph.locator("svg.lineage").getAttribute("viewBox");

  await page.context().setOffline(true);
  await page.getByRole("alert").filter({ hasText: "Not connected" }).waitFor();
  writeDay(BAD_DAY, 1);
  runi(...repair);
  await page.context().setOffline(false);
  await verdict(page, "Good");
  assert.ok(await page.locator("#connection").isHidden());

  await graph.locator("#selection").filter({ hasText: "Good" }).waitFor();
  assert.equal(await graph.locator("svg.lineage").getAttribute("viewBox"), view, "a refresh keeps the view");
}

async function documentationSite() {
  const documentation = pathToFileURL(runi("docs")).href;
  for (const screen in SCREENS) {
    const page = await open(screen);
    for (const name of ["index", "tutorials/end-to-end", "errors/E0102", "guides/streams"]) {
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

await { staticSite, documentationSite, liveDashboard, localDashboard, onCall, signIn }[journey]();
await browser.close();
process.exit();
