// Starts `runi lsp` in a trusted workspace, and shows the results of its code lenses beside the editor.
"use strict";

const os = require("node:os");
const path = require("node:path");
const vscode = require("vscode");
const { LanguageClient } = require("vscode-languageclient/node");

const RESULTS = "runi-result";

/** Read-only documents. Their text comes from data, so it is never shown as Markdown or HTML. */
class Results {
  #texts = new Map();
  #changed = new vscode.EventEmitter();
  onDidChange = this.#changed.event;

  provideTextDocumentContent(uri) {
    return this.#texts.get(uri.toString()) ?? "";
  }

  forget(uri) {
    this.#texts.delete(uri.toString());
  }

  async show({ title, text, ok }) {
    // The end of the path is the name of the tab. Without the extension, a title such as `a.dsl` would choose a language.
    const uri = vscode.Uri.from({ scheme: RESULTS, path: `/${title.replaceAll("/", "\u2215")}.txt` });
    this.#texts.set(uri.toString(), text);
    this.#changed.fire(uri);
    await vscode.window.showTextDocument(uri, { viewColumn: vscode.ViewColumn.Beside, preserveFocus: true, preview: true });
    vscode.window.setStatusBarMessage(`${ok ? "$(check)" : "$(error)"} ${title}`, 10_000);
  }
}

function program() {
  const setting = vscode.workspace.getConfiguration("runi").get("path") || "runi";
  if (setting.startsWith("~/")) return path.join(os.homedir(), setting.slice(2));
  const folder = vscode.workspace.workspaceFolders?.[0]?.uri.fsPath;
  return folder && path.basename(setting) !== setting ? path.resolve(folder, setting) : setting;
}

function newClient(command, results, outputChannel) {
  return new LanguageClient("runi", "Runi", { command, args: ["lsp"] }, {
    documentSelector: [
      ...["runi-feature", "runi-contract", "runi-herd"].map((language) => ({ scheme: "file", language })),
      { scheme: "file", pattern: "**/Runi.toml" },
    ],
    initializationOptions: { showsResults: true },
    outputChannel,
    middleware: {
      async executeCommand(name, parameters, next) {
        const progress = { location: vscode.ProgressLocation.Window, title: "Runi" };
        const result = await vscode.window.withProgress(progress, () => next(name, parameters));
        if (typeof result?.title === "string" && typeof result.text === "string") await results.show(result);
        return result;
      },
    },
  });
}

let client;
// A restart waits for the one before it, so only one server runs.
let queue = Promise.resolve();

async function stop() {
  const old = client;
  client = undefined;
  // A server that has not started, or has crashed, cannot be stopped.
  await old?.dispose().catch(() => {});
}

async function start(results, outputChannel) {
  // The workspace can choose the program, and its previews read data with the user's secrets.
  if (!vscode.workspace.isTrusted) return;
  const command = program();
  client = newClient(command, results, outputChannel);
  try {
    await client.start();
  } catch {
    const message = `Cannot start "${command} lsp". Install Runi, or name the program in the setting "runi.path".`;
    vscode.window.showErrorMessage(message, "Open the Setting").then((chosen) => {
      if (chosen) vscode.commands.executeCommand("workbench.action.openSettings", "runi.path");
    });
  }
}

exports.activate = (context) => {
  const results = new Results();
  const outputChannel = vscode.window.createOutputChannel("Runi", { log: true });
  const restart = () => (queue = queue.then(stop).then(() => start(results, outputChannel)));
  context.subscriptions.push(
    outputChannel,
    vscode.workspace.registerTextDocumentContentProvider(RESULTS, results),
    vscode.workspace.onDidCloseTextDocument((document) => results.forget(document.uri)),
    vscode.workspace.onDidGrantWorkspaceTrust(restart),
    vscode.workspace.onDidChangeConfiguration((change) => change.affectsConfiguration("runi.path") && restart()),
    vscode.commands.registerCommand("runi.restart", restart),
  );
  return restart();
};

exports.deactivate = stop;
