// The merged log of several replicas. It keeps a bounded number of lines, and follows while the tab is visible.

import { details, stream } from "../api.js";
import { app } from "../app.js";
import { h } from "../dom.js";
import { count } from "../text.js";
import { problem } from "./basics.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure, RequestOf} from "../api.js" */
/** @import {Child} from "../dom.js" */

const LINES_MAX = 2_000;
const RETRY_MS = 2_000;
const ESCAPE = "\u001b";

/** @type {Record<string, string>} */
const COLOURS = {
  31: "fail",
  91: "fail",
  32: "ok",
  92: "ok",
  33: "warn",
  93: "warn",
  34: "busy",
  94: "busy",
  36: "busy",
  96: "busy",
  90: "dim",
  0: "",
  39: "",
  "": "",
};

/**
 * Keeps colour codes as classes, and drops all other control codes.
 * @param {string} text
 */
export function coloured(text) {
  let colour = "";
  return text.split(ESCAPE).map((part, at) => {
    const [code = "", numbers, letter] = (at > 0 && /^\[([\d;?]*)([@-~])/.exec(part)) || [];
    if (letter === "m") colour = numbers.split(";").reduce((last, value) => COLOURS[value] ?? last, colour);
    const plain = part
      .slice(code.length)
      .replaceAll("\t", "    ")
      .replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, "");
    return colour ? h("span", { class: colour }, plain) : plain;
  });
}

/** @typedef {Omit<v1.LogLine, "host"> & {key: number}} Line */

export class Log {
  /** @type {Line[]} */
  lines = [];
  /** @type {v1.LogLines | null} The last message. */
  status = null;
  /** @type {Failure | null} */
  error = null;
  /** @type {RequestOf<"Logs/ReadLines"> | null} */
  #request = null;
  #running = new AbortController();
  #isAtEnd = true;
  #count = 0;
  #left = app.leaving.signal;

  constructor() {
    document.addEventListener("visibilitychange", () => this.#open(), { signal: this.#left });
  }

  /** @param {RequestOf<"Logs/ReadLines"> | false | null | undefined} source Null ends it. */
  show(source) {
    /** @type {RequestOf<"Logs/ReadLines"> | null} */
    const request = source ? { tenant: app.tenant, follow: true, ...source } : null;
    if (JSON.stringify(request) === JSON.stringify(this.#request)) return;
    [this.#request, this.lines, this.status, this.error, this.#isAtEnd] = [request, [], null, null, true];
    this.#open();
  }

  async #open() {
    this.#running.abort();
    this.#running = new AbortController();
    const signal = AbortSignal.any([this.#running.signal, this.#left]);
    while (this.#request && !document.hidden && !signal.aborted) {
      // A new stream begins with the stored lines, which replace those of the last one.
      let isFirst = true;
      try {
        await stream("Logs/ReadLines", this.#request, signal, (message) => {
          const gap = message.skipped ? [{ time: "-", job: "", text: `${count(message.skipped, "line")} arrived too fast to show` }] : [];
          const lines = [...gap, ...message.lines].map((line) => ({ ...line, key: ++this.#count }));
          [this.lines, this.status, this.error, isFirst] = [[...(isFirst ? [] : this.lines), ...lines].slice(-LINES_MAX), message, null, false];
          app.draw();
        });
      } catch (error) {
        if (signal.aborted) return;
        this.error = details(error);
        app.draw();
      }
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }

  /** @param {{search?: string, isShort?: boolean}} [options] */
  view({ search = "", isShort } = {}) {
    const { status } = this;
    const isSingle = status?.copies_total === 1;
    /** @param {Line} line */
    const draw = (line) =>
      h("span", { key: line.key, memo: isSingle, class: line.stream === "stderr" && "fail" }, () => [
        h("span.dim", null, line.time === "-" ? "" : new Date(line.time).toLocaleTimeString("en-GB"), isSingle ? "" : ` ${line.job}`, "  "),
        coloured(line.text),
      ]);
    const lines = this.lines.filter((line) => `${line.job} ${line.text}`.toLowerCase().includes(search.toLowerCase()));
    /** @param {Event} event */
    const onscroll = ({ target }) => {
      const { scrollTop, clientHeight, scrollHeight } = /** @type {Element} */ (target);
      this.#isAtEnd = scrollTop + clientHeight >= scrollHeight - 8;
    };
    /** @param {Element} element */
    const after = (element) => this.#isAtEnd && element.scrollTo(0, element.scrollHeight);
    const unread = Object.entries(status?.unread ?? {});
    /** @type {Child[]} */
    const notes = [
      status &&
        status.copies < status.copies_total &&
        `Showing ${status.copies} of ${status.copies_total} replicas, failing ones first. Choose a cluster or host to see others.`,
      ...unread.slice(0, 3).map(([copy, reason]) => `${copy}: ${reason}.`),
      unread.length > 3 && `${unread.length - 3} more replicas cannot be read.`,
    ].filter(Boolean);
    const none = status ? (status.copies_total ? "No lines." : "No job has a host yet.") : "Reading…";
    return [
      this.error && h("div.pad", null, problem(this.error)),
      notes.length > 0 &&
        h(
          "div.pad.note",
          null,
          notes.map((note) => h("p", null, note)),
        ),
      h("pre.log", { class: isShort && "short", tabindex: 0, role: "group", "aria-label": "Log", onscroll, after }, lines.length ? lines.map(draw) : none),
    ];
  }
}
