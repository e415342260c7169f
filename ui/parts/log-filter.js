// The text and the time range of a log. They are in the address, with times in UTC so that a link means the same everywhere.

import { now } from "../api.js";
import { app, asked, narrow } from "../app.js";
import { h } from "../dom.js";
import { chooser } from "./fields.js";
import { filterField } from "./list.js";

const RANGES = { "": "Any time", "15m": "Last 15 minutes", "60m": "Last hour", "1440m": "Last 24 hours", own: "Time range" };

/** The fields of `Logs/ReadLines` that the address sets. */
export const askedFilter = () => ({ text: asked("search") || undefined, since: asked("since") || undefined, until: asked("until") || undefined });

/** @param {number} ms */
const utc = (ms) => new Date(Math.max(0, ms)).toISOString();

/**
 * @param {string} name
 * @param {string} label
 */
export function timeField(name, label) {
  /** @param {Event} event */
  const onchange = ({ target }) => {
    const ms = Date.parse(/** @type {HTMLInputElement} */ (target).value);
    narrow({ [name]: Number.isNaN(ms) ? null : utc(ms) });
  };
  // A date that is being typed stays as it is.
  const after = (/** @type {HTMLInputElement} */ element) => {
    const date = new Date(asked(name));
    const local = date.getTime() - 60_000 * date.getTimezoneOffset();
    if (element !== document.activeElement) element.value = Number.isNaN(local) ? "" : utc(local).slice(0, 19);
  };
  return h(
    "label.input.moment",
    { key: name },
    h("span.dim", null, label),
    h("input", { type: "datetime-local", step: 1, max: "9999-01-01T00:00", onchange, after }),
  );
}

export class LogFilter {
  #showsRange = false;

  view() {
    const hasRange = this.#showsRange || Boolean(asked("since") || asked("until"));
    /** @param {string} range */
    const choose = (range) => {
      const minutes = Number.parseInt(range, 10);
      this.#showsRange = range !== "";
      if (range !== "own") narrow({ since: minutes ? utc(now() - (now() % 1_000) - 60_000 * minutes) : null, until: null });
      app.draw();
    };
    return [
      filterField("search", "Search these lines", { maxlength: 256 }),
      chooser("Times", RANGES, hasRange ? "own" : "", choose),
      hasRange && [timeField("since", "From"), timeField("until", "Before")],
    ];
  }
}
