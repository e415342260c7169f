// The last lines of failed jobs, which the control nodes keep. They arrive without a new revision, so this part polls.

import { call, details } from "../api.js";
import { app } from "../app.js";
import { h } from "../dom.js";
import { clock, sentence } from "../text.js";
import { problem } from "./basics.js";
import { linesView } from "./log-lines.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure, RequestOf} from "../api.js" */
/** @import {Child} from "../dom.js" */

const POLL_MS = 5_000;

/** The boxes that were scrolled to their end, where the cause is. After that, the reader scrolls. */
const scrolled = new WeakSet();

export class LastLines {
  /** Whether no further failure is expected, so that one answer is enough. */
  isSettled = false;
  /** @type {v1.LastLinesList | null} */
  #found = null;
  /** @type {Failure | null} */
  #error = null;
  /** The request, as JSON. */
  #asked = "";
  #running = new AbortController();
  #left = app.leaving.signal;

  /** @param {RequestOf<"Logs/ListLastLines"> | false | null | undefined} source Null ends it. */
  show(source) {
    const asked = source ? JSON.stringify(source) : "";
    if (asked === this.#asked) return;
    this.#running.abort();
    [this.#asked, this.#found, this.#error, this.#running] = [asked, null, null, new AbortController()];
    if (source) this.#poll({ tenant: app.tenant, limit: 3, ...source }, AbortSignal.any([this.#running.signal, this.#left]));
  }

  /**
   * @param {RequestOf<"Logs/ListLastLines">} request
   * @param {AbortSignal} signal
   */
  async #poll(request, signal) {
    while (!signal.aborted) {
      try {
        const found = document.hidden || (this.isSettled && this.#found) ? this.#found : await call("Logs/ListLastLines", request);
        if (!signal.aborted) [this.#found, this.#error] = [found, null];
      } catch (error) {
        if (!signal.aborted) this.#error = details(error);
      }
      app.draw();
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  /** The newest first. */
  failures() {
    return this.#found?.failures ?? [];
  }

  isLoading() {
    return Boolean(this.#asked) && !this.#found && !this.#error;
  }

  /** @returns {Child} */
  view() {
    const silent = this.#found?.unanswered_nodes ?? [];
    return [
      this.#error && h("div.pad", null, problem(this.#error)),
      this.failures().map(failure),
      this.#found?.has_more && h("p.pad.note", null, "More replicas have failed. These are the newest failures."),
      silent.length > 0 && h("p.pad.note", null, `No answer from these control nodes, which may have other failures: ${silent.join(", ")}.`),
    ];
  }
}

/** @param {v1.LastLines} own */
function failure(own) {
  const [version, time] = [own.package || `Version ${own.version}`, own.time ? ` at ${clock(own.time)}` : ""];
  /** @param {Element} element */
  const after = (element) => {
    if (!scrolled.has(element)) element.scrollTo(0, element.scrollHeight);
    scrolled.add(element);
  };
  return h(
    "div.result",
    { key: `${own.job} ${own.host} ${own.time}` },
    h("p.pad.note", null, `${version} failed in ${own.job} on ${own.host}${time}. ${sentence(`${own.reason}: ${own.text}`)} Its last lines:`),
    h("pre.log.short", { tabindex: 0, role: "group", "aria-label": "Last lines", after }, own.lines.length ? linesView(own.lines) : "It wrote no lines."),
  );
}
