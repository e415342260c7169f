// Draws one series. The lines are in a box that stretches to any width; texts and marks are placed in percent, and keep their size.

import { h } from "../../dom.js";
import { bytes, millicores } from "../../text.js";
import { moment, timeTicks, valueTicks } from "./axes.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Child} from "../../dom.js" */
/** @import {Timeline} from "./timeline.js" */

/** @type {Record<v1.UsageMetric, string>} */
export const METRICS = { cpu: "CPU", memory: "Memory", disk: "Disk", root_disk: "Root disk" };

/** The width and the height of the stretched box. */
const SIZE = 1_000;

/** @type {Record<string, string>} Shapes around 0, 0, so that marks differ without their colours. */
const SHAPES = {
  update: "M0-4.5L4.5 0 0 4.5-4.5 0z",
  restart: "M-3.5 0a3.5 3.5 0 107 0 3.5 3.5 0 10-7 0z",
  boot: "M-3.5-3.5h7v7h-7z",
  oom_kill: "M-4.5-4h9L0 4.5z",
};

/** @param {string} kind */
export const shape = (kind) => h("path.shape", { class: kind, d: SHAPES[kind] });

/** @param {number} place */
const percent = (place) => `${(100 * place).toFixed(2)}%`;

/**
 * Splits steps where one is missing.
 * @param {number[]} steps
 */
function runsOf(steps) {
  /** @type {number[][]} */
  const runs = [];
  for (const at of steps) {
    if (runs.at(-1)?.at(-1) === at - 1) runs[runs.length - 1].push(at);
    else runs.push([at]);
  }
  return runs;
}

/** One series, with its scale. */
export class Plot {
  /**
   * @param {v1.UsageSeries & {metric: v1.UsageMetric}} series
   * @param {Timeline} timeline
   * @param {string} bound The word for the capacity of the series.
   */
  constructor(series, timeline, bound) {
    const { metric, capacity = 0 } = series;
    this.title = METRICS[metric];
    this.timeline = timeline;
    this.points = timeline.points(series);
    this.format = metric === "cpu" ? millicores : bytes;
    this.bound = capacity ? `${bound} ${this.format(capacity)}` : "";
    const peak = Math.max(0, ...series.points.map((point) => Math.max(point.peak, point.mean)));
    /** A capacity far above the values would flatten them, so it is only named. The free space of a disk always matters. */
    this.capacity = capacity <= 4 * peak || metric.endsWith("disk") ? capacity : 0;
    const most = Math.max(peak, this.capacity);
    const ticks = valueTicks(most, metric !== "cpu");
    this.top = this.capacity ? most : ticks[ticks.length - 1];
    this.ticks = ticks.filter((value) => value <= this.top);
    /** It is made once for each history. */
    this.picture = [this.#axes(), this.#lines(), this.#marks()];
  }

  /** @param {number} value */
  #height(value) {
    return 1 - value / this.top;
  }

  #axes() {
    const { timeline } = this;
    /** @param {number} value */
    const level = (value) => {
      const y = percent(this.#height(value));
      return [h("line.grid", { x2: "100%", y1: y, y2: y }), h("text.value", { x: -8, y, dy: "0.35em" }, value ? this.format(value) : "0")];
    };
    /** @param {{time: number, label: string}} tick */
    const instant = ({ time, label }) => {
      const x = percent(timeline.place(time));
      return [h("line.grid", { x1: x, x2: x, y2: "100%" }), h("text.time", { x, y: "100%", dy: 17 }, label)];
    };
    return [this.ticks.map(level), timeTicks(timeline.start, timeline.end).map(instant)];
  }

  #lines() {
    const { timeline, points } = this;
    const runs = runsOf([...points.keys()]);
    /** @type {(at: number, value?: number) => string} */
    const corner = (at, value = 0) => `${(SIZE * timeline.middle(at)).toFixed(1)} ${(SIZE * this.#height(value)).toFixed(1)}`;
    /** @type {(run: number[], field: "mean" | "peak") => string} */
    const line = (run, field) => run.map((at) => corner(at, points.get(at)?.[field])).join("L");
    /** @param {number[]} run */
    const dot = ([at]) => h("circle.single", { cx: percent(timeline.middle(at)), cy: percent(this.#height(points.get(at)?.mean ?? 0)), r: 2.5 });
    /** @param {{from: number, to: number}} outage */
    const band = ({ from, to }) => {
      const width = Math.max(4, SIZE * (timeline.place(to) - timeline.place(from)));
      return h("rect.outage", { x: Math.min(SIZE * timeline.place(from), SIZE - width), width, height: SIZE });
    };
    return [
      h(
        "svg.lines",
        { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none" },
        timeline.marks.filter((mark) => mark.kind === "outage").map(band),
        h("path.peak", { d: runs.map((run) => `M${line(run, "peak")}L${line(run.toReversed(), "mean")}z`).join("") }),
        this.capacity > 0 && h("path.bound", { d: `M0 ${SIZE * this.#height(this.capacity)}H${SIZE}` }),
        h("path.mean", { d: runs.map((run) => `M${line(run, "mean")}`).join("") }),
      ),
      runs.filter((run) => run.length === 1).map(dot),
    ];
  }

  /** Updates have a row of their own, because restarts often follow them. In the other row the most serious mark is on top. */
  #marks() {
    const { timeline } = this;
    return Object.keys(SHAPES).map((kind) =>
      timeline.marks
        .filter((mark) => mark.kind === kind)
        .map((mark) => h("svg.event", { x: percent(timeline.middle(timeline.stepAt(mark.from))), y: kind === "update" ? -18 : -7 }, shape(kind))),
    );
  }

  /**
   * @param {number | null} cursor The chosen step. Without one, the caption has the newest values.
   * @param {(at: number | null) => void} choose
   * @returns {Child}
   */
  view(cursor, choose) {
    const { timeline, format } = this;
    const at = cursor ?? [...this.points.keys()].at(-1) ?? timeline.last;
    const [point, time, x] = [this.points.get(at), moment(timeline.begin(at), timeline.step), percent(timeline.middle(at))];
    const values = point ? `mean ${format(point.mean)}, peak ${format(point.peak)}` : "no measurement";
    /** @param {PointerEvent} event */
    const onpointermove = ({ clientX, currentTarget }) => {
      const { left, width } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
      choose(timeline.stepAt(timeline.start + ((clientX - left) / width) * (timeline.end - timeline.start)));
    };
    /** @param {KeyboardEvent} event */
    const onkeydown = (event) => {
      const marked = timeline.marks.map((mark) => timeline.stepAt(mark.from));
      const [before, after] = [Math.max(0, ...marked.filter((own) => own < at)), Math.min(timeline.last, ...marked.filter((own) => own > at))];
      const next = { ArrowLeft: at - 1, ArrowRight: at + 1, PageUp: before, PageDown: after, Home: 0, End: timeline.last }[event.key];
      if (next === undefined || event.altKey || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      choose(Math.min(timeline.last, Math.max(0, next)));
    };
    const slider = {
      role: "slider",
      tabindex: 0,
      "aria-label": this.title,
      "aria-valuemin": 0,
      "aria-valuemax": timeline.last,
      "aria-valuenow": at,
      "aria-valuetext": [`${time}: ${values}`, ...timeline.events(at)].join(". "),
      onkeydown,
      onpointermove,
      onpointerdown: onpointermove,
      // A finger that is lifted leaves its values to be read.
      onpointerleave: (/** @type {PointerEvent} */ event) => event.pointerType === "mouse" && choose(null),
      onblur: () => choose(null),
    };
    return h(
      "figure.plot",
      { key: this.title },
      h(
        "figcaption",
        null,
        h("p.row", null, h("b", null, this.title), h("span.note", null, this.format === millicores && "in millicores"), h("span.note.end", null, this.bound)),
        h("p.note.num.cut", null, `${time}: `, h("b", null, values)),
      ),
      h(
        "div.area",
        slider,
        h(
          "svg",
          { "aria-hidden": "true" },
          h("g", { memo: this }, this.picture),
          cursor !== null && h("line.cursor", { x1: x, x2: x, y2: "100%" }),
          cursor !== null && point && h("circle.chosen", { cx: x, cy: percent(this.#height(point.mean)), r: 3.5 }),
        ),
      ),
    );
  }
}
