// Runs the extension with stand-ins for the editor and for the client library.
"use strict";

const assert = require("node:assert/strict");
const Module = require("node:module");
const { test } = require("node:test");

const seen = { clients: [], shown: [], on: {}, path: "bin/runi" };
const keep = (name) => (...parameters) => (seen.on[name] = parameters.at(-1));
const vscode = {
  EventEmitter: class {
    fire() {}
  },
  Uri: { from: ({ scheme, path }) => `${scheme}:${path}` },
  ViewColumn: { Beside: -2 },
  ProgressLocation: {},
  commands: { registerCommand() {} },
  window: {
    createOutputChannel() {},
    setStatusBarMessage() {},
    withProgress: (_, work) => work(),
    showTextDocument: (uri, { viewColumn }) => seen.shown.push([uri, viewColumn, seen.on.provider.provideTextDocumentContent(uri)]),
  },
  workspace: {
    isTrusted: false,
    workspaceFolders: [{ uri: { fsPath: "/shop" } }],
    getConfiguration: () => ({ get: () => seen.path }),
    registerTextDocumentContentProvider: keep("provider"),
    onDidCloseTextDocument() {},
    onDidGrantWorkspaceTrust: keep("trust"),
    onDidChangeConfiguration: keep("setting"),
  },
};
class LanguageClient {
  constructor(_id, _name, server, options) {
    seen.clients.push(Object.assign(this, { server, options }));
  }
  async start() {
    this.runs = true;
  }
  async dispose() {
    this.runs = false;
  }
}
const load = Module._load;
Module._load = (name, ...rest) => ({ vscode, "vscode-languageclient/node": { LanguageClient } })[name] ?? load(name, ...rest);

test("one server runs, only in a trusted workspace, and its results are shown", async () => {
  await require("../extension.js").activate({ subscriptions: [] });
  assert.deepEqual(seen.clients, []);
  vscode.workspace.isTrusted = true;
  await seen.on.trust();
  seen.path = "runi";
  await seen.on.setting({ affectsConfiguration: () => true });
  assert.deepEqual(seen.clients.map(({ server, runs }) => [server.command, ...server.args, runs]), [
    ["/shop/bin/runi", "lsp", false],
    ["runi", "lsp", true],
  ]);
  const { initializationOptions, middleware } = seen.clients[1].options;
  assert.deepEqual(initializationOptions, { showsResults: true });
  await middleware.executeCommand("runi.preview", [], async () => ({ title: "Rows", text: "id\n1", ok: true }));
  await middleware.executeCommand("runi.test", [], async () => null);
  assert.deepEqual(seen.shown, [["runi-result:/Rows.txt", vscode.ViewColumn.Beside, "id\n1"]]);
});
