// Tokenizes with the libraries of VS Code, and compares the grammars with the compiler.
"use strict";

const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");
const { before, test } = require("node:test");
const oniguruma = require("vscode-oniguruma");
const textmate = require("vscode-textmate");
const manifest = require("../package.json");

const EXTENSION = path.dirname(__dirname);
const ROOT = process.env.RUNI_REPOSITORY ?? path.dirname(path.dirname(EXTENSION));
const read = (file) => fs.readFileSync(path.join(ROOT, file), "utf8");
const raw = Object.fromEntries(manifest.contributes.grammars.map(({ scopeName, path: file }) => [scopeName, require(`../${file}`)]));
/** By the extension of their files. */
const grammars = {};

before(async () => {
  await oniguruma.loadWASM(fs.readFileSync(require.resolve("vscode-oniguruma/release/onig.wasm")));
  const registry = new textmate.Registry({ onigLib: Promise.resolve(oniguruma), loadGrammar: async (scope) => structuredClone(raw[scope]) });
  for (const { id, extensions } of manifest.contributes.languages) grammars[extensions[0].slice(1)] = await registry.loadGrammar(`source.${id}`);
});

/** The tokens of each line, without blanks. */
function tokenize(kind, text) {
  let state = textmate.INITIAL;
  return text.split("\n").map((line) => {
    const { tokens, ruleStack } = grammars[kind].tokenizeLine(line, state);
    state = ruleStack;
    const words = tokens.map(({ startIndex, endIndex, scopes }) => ({ text: line.slice(startIndex, endIndex).trim(), scopes }));
    return { line, tokens: words.filter((token) => token.text) };
  });
}

/** `expected` has the start of the innermost scope of some tokens. */
function assertScopes(kind, text, expected) {
  const tokens = tokenize(kind, text).flatMap((line) => line.tokens);
  for (const [word, scope] of Object.entries(expected)) {
    const found = tokens.find((token) => token.text === word)?.scopes.at(-1);
    assert.ok(found?.startsWith(scope), `${word} is ${found}, not ${scope}, in\n${text}`);
  }
}

const TAGS = [...read("runi-lang/src/syntax/tags.rs").matchAll(/\(\s*"(\w+)",\s*&\[([^\]]*)\],\s*TagForm/g)];
const TYPES = read("runi-model/src/types.rs").match(/const NAMES[^;]*;/)[0].match(/(?<=")\w+(?=")/g);

test("the grammars know all tags and types of the compiler, and no other tags", () => {
  assert.ok(TAGS.length > 40 && TYPES.length > 20);
  for (const [, name, places] of TAGS) {
    const expected = { [`@${name}`]: "keyword.other.tag" };
    if (/Above|Scenario|Step/.test(places)) assertScopes("dsl", `  @${name}(a=1)`, expected);
    if (places.includes("Contract")) assertScopes("contract", `  @${name}(a=1)`, expected);
    if (places.includes("Field")) assertScopes("contract", `  id int64 @${name}`, expected);
  }
  for (const [, names] of JSON.stringify(raw).matchAll(/\(@\(\?:([\w|]+)\)/g)) {
    assert.deepEqual(names.split("|").filter((name) => !TAGS.some((tag) => tag[1] === name)), []);
  }
  for (const type of TYPES) {
    assertScopes("contract", `  a ${type}`, { [type]: "support.type" });
    assertScopes("contract", `  @rule "a": b\n  a ${type}`, { [type]: "support.type", a: "variable.other.property" });
    assertScopes("dsl", `Step: A(a: ${type})`, { [type]: "support.type" });
  }
});

test("SQL ends where the compiler ends it, and prose is not code", () => {
  const body = `  @when "a title": "my column" = 'it''s # text' -- SQL\n    and case\n  when round($rate) then 1 end # Runi\n  Then a "user's # prose: \`id is null\``;
  assertScopes("dsl", body, {
    '"a title"': "string.quoted.double",
    '"my column"': "variable.other.quoted",
    "'s # text'": "string.quoted.single",
    "-- SQL": "comment",
    when: "keyword.other.sql",
    round: "support.function",
    $rate: "variable.parameter",
    "# Runi": "comment",
    Then: "keyword.control",
    'a "user\'s # prose:': "meta.narration",
    is: "keyword.other.sql",
  });
  assertScopes("dsl", `@nightly\n@sink(path="\${day}.csv",\n  on=invalid) when a or b`, {
    "@nightly": "variable.other.constant.label",
    "${day}": "variable.other.interpolated",
    on: "variable.parameter",
    or: "keyword.other.sql",
  });
  assertScopes("dsl", `Examples: with care with n=2\n  | a # b | null |\n  become`, {
    "with care": "entity.name",
    n: "variable.parameter",
    "a # b": "string.unquoted",
    null: "constant.language",
    become: "keyword.control",
  });
  assertScopes("contract", `  date struct<time: json> "A day"`, { date: "variable.other", time: "variable.other", json: "support.type", "A day": "string" });
  assertScopes("herd", `[quotas] # all\ncpu = 2\ndoc = "a # b"`, { quotas: "entity.name", "# all": "comment", cpu: "variable", 2: "constant.numeric", "a # b": "string" });
});

test("an unclosed quote or bracket does not reach the next item", () => {
  for (const broken of [`@source(path="a`, "@source(a=(", "@do a = f('", `@when "a`, "Step: A(a: list<", "Then a: `b = '"]) {
    assertScopes("dsl", `${broken}\n  @step(name=A)`, { "@step": "keyword.other.tag", name: "variable.parameter" });
  }
  for (const broken of ["a enum(b,", `a string @matches("`, "@key(a", `@rule "a": f(`]) {
    assertScopes("contract", `${broken}\n  id int64`, { id: "variable.other.property", int64: "support.type" });
  }
});

test("each line of the fixtures and the guides begins as what it is", () => {
  const files = ["fixtures", "templates"].flatMap((top) => fs.readdirSync(path.join(ROOT, top), { recursive: true }).map((file) => `${top}/${file}`));
  const samples = files.filter((file) => /\.(dsl|contract|herd)$/.test(file)).map((file) => [file, path.extname(file).slice(1), read(file)]);
  const pages = fs.readdirSync(path.join(ROOT, "docs"), { recursive: true }).filter((file) => file.endsWith(".md"));
  for (const file of pages.filter((file) => !/^(adr|errors)\b/.test(file))) {
    for (const [, kind, text] of read(`docs/${file}`).matchAll(/^```(dsl|contract|herd)\b.*\n([^]*?)^```/gm)) samples.push([file, kind, text]);
  }
  assert.ok(samples.length > 100);
  const starts = [
    [/^(Contract|Feature|Scenario|Step|Examples):|^(Given|When|Then|And|But) |^become$/, /^keyword\.control/],
    [new RegExp(`^@(${TAGS.map((tag) => tag[1]).join("|")})\\b`), /^keyword\.other\.tag/],
    [/^#/, /^comment/],
    [/^\| /, /^punctuation\.separator\.table/],
    [new RegExp(`^\\w+\\s\\s+(${TYPES.join("|")})\\b`), /^variable\.other\.property/],
    [/^\[\w+\]/, /^source\.runi-herd/],
  ];
  for (const [file, kind, text] of samples) {
    let isDocstring = false;
    for (const { line, tokens } of tokenize(kind, text).filter(({ tokens }) => tokens.length)) {
      const scope = isDocstring ? /^(comment|string)/ : starts.find(([start]) => start.test(line.trim()))?.[1];
      assert.ok(!scope || scope.test(tokens[0].scopes.at(-1)), `${file}: ${line}: ${tokens[0].scopes}`);
      assert.ok(!/^\s*@/.test(line) || isDocstring || tokens[0].scopes.length === 2, `${file}: ${line} is inside of ${tokens[0].scopes}`);
      if (line.split('"""').length === 2) isDocstring = !isDocstring;
    }
  }
});

// Linguist compiles grammars with PCRE, and so does GNU grep.
test("PCRE accepts all patterns", { skip: spawnSync("grep", ["-P", "a"], { input: "a" }).status !== 0 }, () => {
  const patterns = new Set();
  JSON.stringify(raw, (key, value) => (["match", "begin", "end"].includes(key) && patterns.add(value), value));
  for (const pattern of patterns) {
    const done = spawnSync("grep", ["-P", "-e", pattern], { input: "", encoding: "utf8" });
    assert.equal(done.status, 1, `${pattern}: ${done.stderr}`);
    // These mean something else in Oniguruma.
    assert.doesNotMatch(pattern, /\\[hH]|\(\?[a-z]*m|&&/);
  }
});

test("the snippets make a workspace that passes its test", { skip: !process.env.RUNI_PROGRAM }, (context) => {
  const expand = (file, name, inner = []) =>
    require(`../snippets/${file}.json`)[name].body.join("\n").replace(/\$\{\d(?::([^}]*)|\|(\w+)[^}]*)\}/g, "$1$2").replaceAll("\\$", "$")
      .replace("$0", () => inner.map((other) => expand(file, other)).join("\n"));
  const root = fs.mkdtempSync(path.join(require("node:os").tmpdir(), "runi-"));
  context.after(() => fs.rmSync(root, { recursive: true }));
  const scenario = expand("feature", "Scenario", ["Row-level step", "Set-level step"]);
  for (const [file, text] of Object.entries({
    "Runi.toml": '[workspace]\nname = "snippets"',
    "contracts/a.contract": expand("contract", "Contract", ["Personal field", "Rule"]),
    "features/a.dsl": [expand("feature", "Feature", ["Reusable step"]), scenario, expand("feature", "Examples")].join("\n"),
  })) {
    fs.mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
    fs.writeFileSync(path.join(root, file), `${text}\n`);
  }
  const done = spawnSync(process.env.RUNI_PROGRAM, ["-C", root, "test"], { encoding: "utf8" });
  assert.match(done.stderr, /1 passed, 0 failed/, done.stdout + done.stderr);
});
