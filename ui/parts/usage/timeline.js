// The steps and the marks of a history, which all its plots share.

import { duration } from "../../text.js";
import { moment } from "./axes.js";

/** @import * as v1 from "../../v1.js" */

/** @type {Record<v1.UsageMarkKind, string>} */
export const MARKS = { update: "Update", restart: "Restart", boot: "Boot", oom_kill: "OOM kill", outage: "Out of contact" };

/** @typedef {{kind: v1.UsageMarkKind, from: number, to: number, text: string}} Mark */

export class Timeline {
  /** @param {v1.UsageHistory} history */
  constructor({ start = "", end = "", step_ms, series, marks }) {
    this.start = Date.parse(start);
    this.end = Date.parse(end);
    this.step = Math.max(1, step_ms);
    const first = series.find((own) => own.points.length)?.points[0].time;
    /** The begin of step 0. The points decide it, because a host may round its steps. */
    this.origin = first ? Date.parse(first) - Math.ceil((Date.parse(first) - this.start) / this.step) * this.step : this.start;
    /** The number of the last step. */
    this.last = Math.max(0, Math.ceil((this.end - this.origin) / this.step) - 1);
    /** @type {Mark[]} */
    this.marks = marks.flatMap((mark) => this.#read(mark));
  }

  /**
   * @param {v1.UsageMark} mark
   * @returns {Mark[]}
   */
  #read({ kind, time, end, job, host, count }) {
    if (!kind || !time || !(kind in MARKS)) return [];
    const from = Date.parse(time);
    const to = kind !== "outage" ? from : end ? Date.parse(end) : this.end;
    const length = kind === "outage" && (end ? `for ${duration(to - from)}` : `since ${moment(from, this.step)}`);
    const text = [MARKS[kind], length, count > 1 && `(${count} times)`, job && `of ${job}`, host && `on ${host}`].filter(Boolean).join(" ");
    return to >= this.start ? [{ kind, from, to, text }] : [];
  }

  /**
   * The place of a time, from 0 at the start to 1 at the end.
   * @param {number} time
   */
  place(time) {
    return Math.min(1, Math.max(0, (time - this.start) / (this.end - this.start || 1)));
  }

  /**
   * The place of the middle of a step.
   * @param {number} at
   */
  middle(at) {
    return this.place(this.begin(at) + this.step / 2);
  }

  /** @param {number} at */
  begin(at) {
    return this.origin + at * this.step;
  }

  /**
   * The step that contains a time, or the nearest one.
   * @param {number} time
   */
  stepAt(time) {
    return Math.min(this.last, Math.max(0, Math.floor((time - this.origin) / this.step)));
  }

  /**
   * The points of a series by their steps.
   * @param {v1.UsageSeries} series
   */
  points(series) {
    return new Map(series.points.map((point) => [this.stepAt(Date.parse(point.time ?? "") + this.step / 2), point]));
  }

  /**
   * The texts of the marks of a step.
   * @param {number} at
   */
  events(at) {
    return this.marks.filter((mark) => this.stepAt(mark.from) <= at && at <= this.stepAt(mark.to)).map((mark) => mark.text);
  }
}
