// The merged log of several replicas, which their hosts search. It follows while the tab is visible, until the reader
// loads older lines.

import { details, stream } from "../api.js";
import { app, asked } from "../app.js";
import { h } from "../dom.js";
import { bytes, count, number } from "../text.js";
import { problem } from "./basics.js";
import { askedFilter, LogFilter } from "./log-filter.js";
import { linesView } from "./log-lines.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure, RequestOf} from "../api.js" */
/** @import {Line} from "./log-lines.js" */

/** @typedef {RequestOf<"Logs/ReadLines">} Request */

/** Lines that are kept while following, and while going back. */
const [FOLLOWED_MAX, LINES_MAX] = [2_000, 5_000];
const OLDER_LINES = 500;
const DOWNLOAD_BYTES_MAX = 128 << 20;
const RETRY_MS = 2_000;
/** Each search is work for the hosts, so it waits for a pause in the typing. */
const TYPING_MS = 400;

/** @param {number} ms */
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * A sentence for each part of the selection that an answer lacks. A node that is not upgraded yet sends fewer fields.
 * @param {v1.LogLines} status
 */
function gaps({ copies, copies_total, left_out = [], unread }) {
  const others = copies_total - copies - left_out.length;
  const names = left_out.join(", ") + (others > 0 ? ` and ${number(others)} more` : "");
  const limit = `Showing ${copies} of ${number(copies_total)} replicas, failing ones first. Choose a cluster or host to see others.`;
  return [
    ...(copies < copies_total ? [limit] : []),
    ...Object.entries(unread).map(([copy, reason]) => `${copy}: ${reason}.`),
    ...(left_out.length ? [`Not read: ${names}.`] : []),
  ];
}

/**
 * Saves all lines of a selection. The file ends with a note for everything that it lacks, and these notes are returned.
 * @param {Request} request
 * @param {AbortSignal} signal
 * @param {(size: number) => void} progress
 */
async function download(request, signal, progress) {
  const [full, parts] = [new AbortController(), /** @type {Blob[]} */ ([])];
  let [size, cut, end, notes] = [0, 0, "", /** @type {string[]} */ ([])];
  await stream("Logs/ReadLines", { ...request, all: true }, AbortSignal.any([signal, full.signal]), (message) => {
    if (full.signal.aborted) return;
    const part = new Blob(message.lines.map((line) => `${line.time} ${line.job} ${line.host} ${line.stream} ${line.text}\n`));
    parts.push(part);
    [size, cut, end, notes] = [size + part.size, cut + message.cut, message.lines.at(-1)?.time ?? end, gaps(message)];
    progress(size);
    if (size >= DOWNLOAD_BYTES_MAX) full.abort();
  }).catch((error) => {
    if (!full.signal.aborted) throw error;
  });
  if (cut) notes.push(`${count(cut, "line")} cut after 16 KiB. muster logs prints whole lines.`);
  if (full.signal.aborted) notes.unshift(`The file ends at ${end}, after ${bytes(DOWNLOAD_BYTES_MAX)}. Choose a later range for the rest.`);
  const name = [request.tenant, request.job ?? request.deployment, request.cluster, request.host, notes.length > 0 && "incomplete"].filter(Boolean);
  const href = URL.createObjectURL(new Blob([...parts, ...notes.map((note) => `muster: ${note}\n`)], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: `${name.join("-").replaceAll("/", "-")}.log` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
  return notes;
}

/** @param {string[]} notes */
function notesView(notes) {
  const lines = notes.map((note) => h("p", null, note));
  const more = notes.length > 3 && h("details", null, h("summary", null, `${notes.length - 3} more`), lines.slice(3));
  return notes.length > 0 && h("div.pad.note", { role: "status" }, lines.slice(0, 3), more);
}

export class Log {
  /** @type {Line[]} */
  lines = [];
  /** @type {v1.LogLines | null} The last message about the newest lines. */
  status = null;
  /** @type {Failure | null} */
  error = null;
  /** @type {Request | null} */
  #source = null;
  /** @type {Request | null} The source with the filter. */
  #request = null;
  #filter = new LogFilter();
  /** @type {Record<string, string>} The places of the replicas that have older lines. */
  #older = {};
  /** Whether lines or replicas have come or gone since `#older` was sent. */
  #hasMoved = false;
  /** @type {string[]} The gaps of the older lines. */
  #olderGaps = [];
  /** @type {"newest" | "loading" | "older"} */
  #mode = "newest";
  /** The key of the line that has to stay in view. */
  #anchor = 0;
  /** @type {{size: number, running: AbortController} | null} */
  #saving = null;
  /** @type {string[]} */
  #savedGaps = [];
  #running = new AbortController();
  #isAtEnd = true;
  #count = 0;
  #left = app.leaving.signal;

  constructor() {
    const onchange = () => this.#mode === "newest" && !(this.status && this.#request?.until) && this.#open();
    document.addEventListener("visibilitychange", onchange, { signal: this.#left });
  }

  /** @param {Request | false | null | undefined} source It is read once it is drawn. Null ends it. */
  show(source) {
    this.#source = source ? { tenant: app.tenant, ...source } : null;
    if (!source) this.#ask(null);
  }

  /** @param {Request | null} request */
  #ask(request) {
    if (JSON.stringify(request) === JSON.stringify(this.#request)) return;
    const delay = this.#request ? TYPING_MS : 0;
    this.#request = request;
    this.#restart(delay);
  }

  /** @param {number} [delay] */
  #restart(delay) {
    [this.lines, this.status, this.error, this.#older, this.#olderGaps, this.#savedGaps] = [[], null, null, {}, [], []];
    [this.#mode, this.#isAtEnd] = ["newest", true];
    this.#open(delay);
  }

  /** Ends the call that is under way, and returns the signal of the next. */
  #nextCall() {
    this.#running.abort();
    this.#running = new AbortController();
    return AbortSignal.any([this.#running.signal, this.#left]);
  }

  /** @param {Line[]} lines */
  #keyed(lines) {
    return lines.map((line) => ({ ...line, key: ++this.#count }));
  }

  async #open(delay = 0) {
    const signal = this.#nextCall();
    if (delay) await pause(delay);
    while (this.#request && !document.hidden && !signal.aborted) {
      const follow = !this.#request.until;
      // A new stream begins with the stored lines, which replace those of the last one.
      let isFirst = true;
      try {
        await stream("Logs/ReadLines", { ...this.#request, follow }, signal, (message) => {
          if (signal.aborted) return;
          const gap = message.skipped ? [{ time: "-", job: "", text: `${count(message.skipped, "line")} arrived too fast to show` }] : [];
          const lines = [...(isFirst ? [] : this.lines), ...this.#keyed([...gap, ...message.lines])];
          if (isFirst) this.#older = message.older ?? {};
          [this.lines, this.status, this.error, this.#hasMoved, isFirst] = [lines.slice(-FOLLOWED_MAX), message, null, !isFirst, false];
          app.draw();
        });
        if (!follow && !isFirst) return;
      } catch (error) {
        if (signal.aborted) return;
        this.error = details(error);
        app.draw();
        if (this.error.code === "INVALID_ARGUMENT") return;
      }
      await pause(RETRY_MS);
    }
  }

  /**
   * @param {Request} fields
   * @param {AbortSignal} signal
   */
  async #page(fields, signal) {
    /** @type {v1.LogLines[]} */
    const messages = [];
    await stream("Logs/ReadLines", { ...this.#request, ...fields }, signal, (message) => messages.push(message));
    signal.throwIfAborted();
    if (!messages.length) throw new TypeError("the answer is empty");
    return messages[0];
  }

  async #loadOlder() {
    if (this.#mode === "loading") return;
    const signal = this.#nextCall();
    [this.#mode, this.error] = ["loading", null];
    app.draw();
    try {
      if (this.#hasMoved) {
        const newest = await this.#page({ tail_lines: Math.min(Math.max(this.lines.length, 1), FOLLOWED_MAX) }, signal);
        [this.lines, this.status, this.#older, this.#hasMoved] = [this.#keyed(newest.lines), newest, newest.older ?? {}, false];
      }
      const page = Object.keys(this.#older).length ? await this.#page({ before: this.#older, tail_lines: OLDER_LINES }, signal) : null;
      [this.#anchor, this.#isAtEnd, this.#older, this.#olderGaps] = [this.lines[0]?.key ?? 0, false, page?.older ?? {}, page ? gaps(page) : []];
      this.lines = [...this.#keyed(page?.lines ?? []), ...this.lines].slice(0, LINES_MAX);
    } catch (error) {
      if (signal.aborted) return;
      this.error = details(error);
    }
    this.#mode = "older";
    app.draw();
  }

  async #download() {
    if (this.#saving || !this.#request) return this.#saving?.running.abort();
    const saving = { size: 0, running: new AbortController() };
    const signal = AbortSignal.any([saving.running.signal, this.#left]);
    [this.#saving, this.#savedGaps] = [saving, []];
    app.draw();
    try {
      const notes = await download(this.#request, signal, (size) => {
        saving.size = size;
        app.draw();
      });
      this.#savedGaps = notes.length ? ["The downloaded file is incomplete.", ...notes] : [];
    } catch (error) {
      if (!signal.aborted) this.#savedGaps = [`Nothing was downloaded: ${details(error).message}.`];
    }
    this.#saving = null;
    app.draw();
  }

  #tools() {
    const saving = this.#saving;
    const label = saving ? `Cancel the download (${bytes(saving.size)})` : "Download";
    return h("div.log-tools", null, this.#filter.view(), h("button.button", { type: "button", onclick: () => this.#download() }, label));
  }

  #steps() {
    const hasOlder = Object.keys(this.#older).length > 0 || (this.#mode === "newest" && this.#hasMoved && this.lines.length >= FOLLOWED_MAX);
    const isBack = this.#mode !== "newest";
    if (!hasOlder && !isBack) return null;
    const toNewest = () => {
      this.#restart();
      app.draw();
    };
    const older = this.#mode === "loading" ? "Loading…" : "Load older";
    return h(
      "div.log-steps",
      null,
      hasOlder ? h("button.button.small", { key: "older", type: "button", onclick: () => this.#loadOlder() }, older) : h("span.note", null, "No older lines."),
      isBack && h("span.note.end", { key: "paused" }, this.lines.length >= LINES_MAX ? "Newer lines are hidden." : !this.#request?.until && "Paused."),
      isBack && h("button.button.small", { key: "newest", type: "button", onclick: toNewest }, "Show the newest"),
    );
  }

  /** @param {boolean} hasGaps */
  #withoutLines(hasGaps) {
    const isSearch = Boolean(this.#request?.text || this.#request?.since || this.#request?.until);
    if (!this.status) return this.error ? "" : isSearch ? "Searching…" : "Reading…";
    if (!this.status.copies_total) return "No job has a host yet.";
    if (hasGaps) return "Nothing was found in the part that could be read.";
    return isSearch ? "No lines match." : "No lines.";
  }

  /** @param {{isShort?: boolean}} [options] A short log has no filter and no older lines. */
  view({ isShort } = {}) {
    this.#ask(this.#source && { ...this.#source, ...(!isShort && askedFilter()) });
    const { status, lines } = this;
    /** @param {Event} event */
    const onscroll = ({ target }) => {
      const { scrollTop, clientHeight, scrollHeight } = /** @type {Element} */ (target);
      this.#isAtEnd = this.#mode === "newest" && scrollTop + clientHeight >= scrollHeight - 8;
    };
    /** @param {Element} element */
    const after = (element) => {
      const anchor = this.#anchor && element.querySelector(`[data-line="${this.#anchor}"]`);
      if (anchor instanceof HTMLElement) element.scrollTo(0, anchor.offsetTop - element.clientHeight / 2);
      else if (this.#isAtEnd) element.scrollTo(0, element.scrollHeight);
      this.#anchor = 0;
    };
    const missing = status ? gaps(status) : [];
    const options = { namesJobs: status?.copies_total !== 1, search: isShort ? "" : asked("search") };
    return [
      !isShort && this.#tools(),
      this.error && h("div.pad", null, problem(this.error)),
      notesView([...new Set([...this.#savedGaps, ...this.#olderGaps, ...missing])]),
      !isShort && this.#steps(),
      h(
        "pre.log",
        { class: isShort && "short", tabindex: 0, role: "group", "aria-label": "Log", onscroll, after },
        lines.length ? linesView(lines, options) : this.#withoutLines(missing.length > 0),
      ),
    ];
  }
}
