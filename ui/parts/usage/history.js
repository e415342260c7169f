// The card with the plots of a host, a job or a deployment. It loads by itself, so that a slow host does not delay its page.

import { call, details } from "../../api.js";
import { app, asked, narrow } from "../../app.js";
import { h } from "../../dom.js";
import { may } from "../../rights.js";
import { count, duration, number, sentence, UNITS } from "../../text.js";
import { card, empty, mark, segments } from "../basics.js";
import { METRICS, Plot, shape } from "./plot.js";
import { MARKS, Timeline } from "./timeline.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Failure} from "../../api.js" */
/** @import {Child} from "../../dom.js" */

const RANGES = { "1h": "1 h", "6h": "6 h", "24h": "24 h", "3d": "3 d", "7d": "7 d", "30d": "30 d" };

/** That of a metered host is not refreshed: in a few days, an open tab would use as much traffic as the host does in a month. */
const REFRESH_MS = 60_000;
const METERED = "To spare a metered link, this history is read again only when you reload the page or change the range.";
const EVENTS_MAX = 3;

/** @typedef {{history: v1.UsageHistory, timeline: Timeline, plots: Plot[]}} Drawn */

export class UsageHistory {
  /** The range of the last request. It lasts when a tab of the page changes the address. */
  #range = "";
  #askedAt = 0;
  #round = 0;
  #isOtherRange = false;
  /** @type {Drawn | null} */
  #drawn = null;
  /** @type {Failure | null} */
  #error = null;
  /** @type {number | null} The chosen time, which all plots share. */
  #cursor = null;

  /**
   * @param {string} resource
   * @param {"capacity" | "limit"} bound
   */
  constructor(resource, bound) {
    this.resource = resource;
    this.bound = bound;
  }

  /** A visible page is drawn with each summary, and so every few seconds. That spares a timer, and a card that is not shown asks for nothing. */
  #follow() {
    const range = /^[1-9]\d{0,3}[smhd]$/.test(asked("range")) ? asked("range") : this.#range || "1h";
    const isDue = Date.now() - this.#askedAt >= REFRESH_MS && !this.#drawn?.history.is_metered;
    if (!document.hidden && (range !== this.#range || isDue)) this.#load(range);
  }

  /** @param {string} range */
  async #load(range) {
    const round = ++this.#round;
    if (range !== this.#range) [this.#isOtherRange, this.#error, this.#cursor] = [true, null, null];
    [this.#range, this.#askedAt] = [range, Date.now()];
    try {
      const history = await call("Usage/GetHistory", { resource: this.resource, since_ms: Number.parseInt(range, 10) * UNITS[range.slice(-1)] });
      if (round !== this.#round) return;
      const timeline = new Timeline(history);
      // A host that has been away for the whole time still shows its outage.
      const series = history.series.filter((own) => own.points.length || timeline.marks.length);
      const plots = series.flatMap(({ metric, ...own }) => (metric && metric in METRICS ? new Plot({ metric, ...own }, timeline, this.bound) : []));
      [this.#drawn, this.#error] = [{ history, timeline, plots }, null];
    } catch (error) {
      if (round !== this.#round) return;
      this.#error = details(error);
      if (this.#isOtherRange) this.#drawn = null;
    }
    this.#isOtherRange = false;
    app.draw();
  }

  /** @returns {Child} */
  view() {
    if (!may("Usage/GetHistory")) return null;
    this.#follow();
    const [drawn, error] = [this.#drawn, this.#error];
    const ranges = segments(RANGES, this.#range, (range) => narrow({ range, offset: asked("offset") }));
    const failure = error && `The history ${drawn ? "is not up to date" : "cannot be read"}: ${error.message}. ${sentence(error.remedy ?? "")}`;
    const notes = [...(failure ? [failure] : []), ...(drawn?.history.notes ?? []), ...(drawn?.history.is_metered ? [METERED] : [])];
    const none = drawn && empty("No measurements in this time.", "Hosts record their usage every minute.");
    return card(
      "Usage",
      h("div.end", { role: "group", "aria-label": "Range" }, ranges),
      notes.length > 0 &&
        h(
          "ul.pad.notes",
          null,
          notes.map((note) => h("li", null, mark("warn"), h("span", null, sentence(note.trim())))),
        ),
      drawn?.plots.length ? this.#plots(drawn) : none || (!error && h("p.plots.waiting", null, "Reading the history…")),
    );
  }

  /** @param {Drawn} drawn */
  #plots({ history, timeline, plots }) {
    const cursor = this.#cursor === null ? null : timeline.stepAt(this.#cursor);
    /** @param {number | null} at */
    const choose = (at) => {
      if (at === cursor) return;
      this.#cursor = at === null ? null : timeline.begin(at) + timeline.step / 2;
      app.draw();
    };
    const events = cursor === null ? [] : timeline.events(cursor);
    const more = events.length > EVENTS_MAX ? [`and ${number(events.length - EVENTS_MAX)} more`] : [];
    const { copies, copies_total: total } = history;
    const sample = copies > 0 && `Mean per replica and highest peak of ${copies < total ? `${number(copies)} of ` : ""}${count(total, "replica")}. `;
    const step = timeline.step < 1_000 ? `${timeline.step} ms` : duration(timeline.step);
    return [
      h(
        "div.plots",
        { "aria-busy": this.#isOtherRange && "true" },
        plots.map((plot) => plot.view(cursor, choose)),
      ),
      h(
        "footer.plot-notes",
        null,
        legend(timeline, plots.some((plot) => plot.capacity > 0) && this.bound),
        events.length
          ? h("p.note", null, h("b", null, [...events.slice(0, EVENTS_MAX), ...more].join("; ")))
          : h("p.note", null, sample, `Each point covers about ${step}. Times are local.`),
      ),
    ];
  }
}

/**
 * Names only what the plots show.
 * @param {Timeline} timeline
 * @param {string | false} bound
 */
function legend({ marks }, bound) {
  /** @type {(word: string, sign: Child) => Child} */
  const entry = (word, sign) => h("li", { key: word }, h("svg", { viewBox: "-8 -6 16 12", "aria-hidden": "true" }, sign), word);
  const kinds = Object.entries(MARKS).filter(([kind]) => marks.some((own) => own.kind === kind));
  return h(
    "ul.legend",
    null,
    entry("Mean", h("path.mean", { d: "M-7 0H7" })),
    entry("Up to the peak", h("path.peak", { d: "M-7-4H7V4H-7z" })),
    bound && entry(bound === "limit" ? "Limit" : "Capacity", h("path.bound", { d: "M-8 0H8" })),
    kinds.map(([kind, word]) => entry(word, kind === "outage" ? h("rect.outage", { x: -7, y: -6, width: 14, height: 12 }) : shape(kind))),
  );
}
