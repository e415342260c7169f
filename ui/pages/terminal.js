// A terminal in a job.

import { call, details } from "../api.js";
import { app, definePage, link, resource, toast } from "../app.js";
import { h } from "../dom.js";
import { action, command, empty, head, pill, problem } from "../parts/basics.js";
import { field } from "../parts/fields.js";
import { askedPod } from "../parts/pods.js";
import { Connection } from "../parts/terminal/connection.js";
import { loadLibrary, Screen } from "../parts/terminal/screen.js";
import { may, obstacle } from "../rights.js";

/** @import * as v1 from "../v1.js" */
/** @import {Terminal} from "../vendor/xterm/xterm.js" */

const SHELL = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];
/** The exit code of a program that does not exist. */
const NOT_FOUND = 127;
const NGINX = `proxy_http_version 1.1;
proxy_set_header Host $http_host;
proxy_set_header Upgrade $http_upgrade;
proxy_set_header Connection "upgrade";`;

/** @type {Connection | null} That of the open page. */
let connection = null;

/** The address of the page with that connection. */
let address = "";

const isRunning = () => connection?.isStarted === true && !connection.end;

/** @param {Event} event The address has changed already. */
function askBeforeLeaving(event) {
  if (!isRunning() || confirm("Leave the terminal? Its command is killed.")) return;
  event.stopImmediatePropagation();
  history.pushState(null, "", address);
}

addEventListener("beforeunload", (event) => isRunning() && event.preventDefault());
// This module is loaded before the router listens, so the page is still there.
addEventListener("hashchange", (event) => location.hash.split("?")[0] !== address.split("?")[0] && askBeforeLeaving(event));
// The user continues a draft of another page.
addEventListener("restart", askBeforeLeaving);

/** @param {v1.Job} job */
export const terminalButton = (job) => action("Terminal", "Exec/Run", link(`terminal/${job.resource.split("/").slice(3).join("/")}`));

/**
 * The words of a command line, or null if a quote is not closed. No shell reads it, so only quotes have a meaning.
 * @param {string} line
 */
function wordsOf(line) {
  const word = /(?:"[^"]*"|'[^']*'|[^\s"'])+/g;
  if (line.replace(word, "").trim()) return null;
  return (line.match(word) ?? []).map((text) => text.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));
}

/** @param {boolean} isShell Whether the default shell was asked for. */
function outcome(isShell) {
  const { error, exitCode } = connection?.end ?? {};
  if (error) return h("div.pad.terminal-end", null, problem(error), error.reason === "NO_UPGRADE" && command(NGINX));
  if (exitCode === NOT_FOUND && !connection?.hasInput) {
    const message = isShell ? "this job has no shell" : "the program was not found in this job";
    return h("div.pad.terminal-end", null, problem({ message, remedy: "enter the path of one of its programs as the command" }));
  }
  return null;
}

function status() {
  if (!connection) return null;
  const { end } = connection;
  if (!end) return connection.isStarted ? pill("healthy", "connected") : pill("updating", "connecting");
  if (end.exitCode !== undefined) return pill(end.exitCode ? "failing" : "idle", `exit code ${end.exitCode}`);
  return pill(end.error ? "failing" : "idle", "disconnected");
}

/** @param {string} name */
export function terminal(name) {
  const values = { host: "", command: "", user: "", container: "" };
  const pod = askedPod()?.pod;
  const left = app.leaving.signal;
  /** @type {v1.Job | null} */
  let job = null;
  /** @type {Screen | null} */
  let screen = null;
  let isShell = true;
  left.addEventListener("abort", () => {
    connection?.close();
    connection = null;
    screen?.dispose();
  });

  /**
   * @param {typeof Terminal} Library
   * @param {HTMLFormElement} form
   */
  function connect(Library, form) {
    const words = wordsOf(values.command);
    if (!words || !job || (connection && !connection.end)) return;
    // A new screen has none of the modes that the last program may have left.
    screen?.dispose();
    const own = new Screen(Library, /** @type {Element} */ (document.querySelector(".terminal-frame")), {
      typed: (text) => connection?.type(text) === false && toast("Nothing was pasted: a terminal takes at most 8 MiB at a time."),
      resized: () => screen && connection?.resize(screen.size),
      left: () => form.querySelector("button")?.focus(),
    });
    [screen, isShell, address] = [own, words.length === 0, location.hash];
    const run = { job: job.key, host: values.host || undefined, command: isShell ? SHELL : words, user: values.user.trim(), terminal: own.size };
    connection = new Connection(
      { ...run, pod: pod ? { pod, container: values.container.trim() } : undefined },
      (text, shown) => own.show(text, shown),
      app.draw,
    );
    own.focus();
    app.draw();
  }

  /** @param {Element} frame The sign-in form may have replaced the page for a while. */
  const after = (frame) => screen && screen.element.parentNode !== frame && frame.append(screen.element);

  return definePage({
    crumbs: [["Jobs", "jobs"], [name, `jobs/${name}`], ["Terminal"]],
    async load() {
      try {
        job = await call("Jobs/Get", { resource: resource(`jobs/${name}`) });
      } catch (error) {
        // The screen outlives its job.
        if (!screen || details(error).code !== "NOT_FOUND") throw error;
      }
      return { Library: await loadLibrary(), copies: job?.placements ?? [] };
    },
    view({ Library, copies }) {
      const title = head(`Terminal in ${pod ?? name}`, {
        pills: h("span", { role: "status" }, status()),
        text: "The command is recorded with your name. Keys and output are not.",
      });
      if (!screen && !may("Exec/Run")) {
        return [title, h("section.card", null, empty("Your role does not allow a terminal.", "It needs the role exec in this tenant."))];
      }
      const disabled = Boolean(connection && !connection.end);
      /** @param {SubmitEvent} event */
      const onsubmit = (event) => {
        event.preventDefault();
        if (disabled) connection?.close();
        else connect(Library, /** @type {HTMLFormElement} */ (event.currentTarget));
      };
      const hosts = Object.fromEntries(
        copies.map(({ host, host_lost, current }) => [host, `${host} (${host_lost ? "lost" : (current?.phase?.toLowerCase() ?? "waiting")})`]),
      );
      const choices = { "": "Newest running copy", ...(values.host && { [values.host]: `${values.host} (no copy)` }), ...hosts };
      const reason = disabled ? "" : obstacle("Exec/Run");
      const label = disabled ? "Disconnect" : connection ? "Connect again" : "Connect";
      return [
        title,
        h(
          "section.card",
          { key: "terminal" },
          h(
            "form.pad.terminal-form",
            // These fields are not a change that waits to be applied, so they must not become a draft.
            { onsubmit, oninput: (/** @type {Event} */ event) => event.stopPropagation() },
            field("Host", values, "host", { choices, disabled }),
            field("Command", values, "command", {
              placeholder: "bash, or else sh",
              disabled,
              maxlength: 4_000,
              error: wordsOf(values.command) ? "" : "A quote is not closed.",
            }),
            pod
              ? field("Container", values, "container", { placeholder: "the first one", disabled, maxlength: 200 })
              : field("User", values, "user", { placeholder: "that of the job", disabled, maxlength: 200 }),
            h("button.button", { type: "submit", class: !disabled && "primary", disabled: Boolean(reason), title: reason || undefined }, label),
          ),
          outcome(isShell),
          h("div.terminal-frame", { memo: true, after }),
          h("p.pad.note", null, "Ctrl+V pastes. Ctrl+C copies a selection, and otherwise interrupts. Shift+Esc moves the focus out of the terminal."),
        ),
      ];
    },
  });
}
