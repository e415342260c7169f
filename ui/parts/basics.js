// Small parts that all pages use.

import { details, download } from "../api.js";
import { app, asked, link, toast } from "../app.js";
import { h } from "../dom.js";
import { isLimited, may, mayOpen, obstacle } from "../rights.js";
import { capital, defused, number, pairs, sentence, sum } from "../text.js";
import { withoutFlags } from "../wording.js";
import { withImageNames } from "./image.js";

/** @import * as v1 from "../v1.js" */
/** @import {DownloadMethod, ErrorText, Method, RequestOf} from "../api.js" */
/** @import {Attributes, Child} from "../dom.js" */

/** @type {Record<string, {tone: string, word: string}>} In order of severity. */
export const HEALTH = {
  failing: { tone: "fail", word: "failing" },
  lost: { tone: "lost", word: "out of contact" },
  degraded: { tone: "warn", word: "degraded" },
  updating: { tone: "busy", word: "updating" },
  idle: { tone: "wait", word: "idle" },
  healthy: { tone: "ok", word: "healthy" },
};

/** @type {Record<string, string>} The class of a cell by the first letter of its health. */
const CELLS = { f: "fail", l: "lost", d: "warn", u: "busy", i: "old", h: "" };

/** @param {string} name */
export const icon = (name) => h("svg.icon", { "aria-hidden": "true" }, h("use", { href: `#${name}` }));

/**
 * @param {string} tone
 * @param {string} [meaning] For screen readers, if no word follows.
 */
export const mark = (tone, meaning) =>
  h(
    "svg.mark",
    { class: tone === "skip" ? "wait" : tone, role: meaning && "img", "aria-label": meaning, "aria-hidden": !meaning && "true" },
    h("use", { href: `#is-${tone}` }),
  );

/**
 * @param {string} tone
 * @param {string} word
 */
export const state = (tone, word) => h("span.state", null, mark(tone), h("span", null, capital(word)));

/**
 * @param {string} health
 * @param {string} [word]
 */
export const pill = (health, word) => h("span.state.pill", { class: HEALTH[health].tone }, mark(HEALTH[health].tone), capital(word ?? HEALTH[health].word));

/** @param {Record<string, string>} values */
export const labels = (values) =>
  h(
    "span.labels",
    null,
    pairs(values).map((pair) => h("code.label", null, pair)),
  );

/**
 * @param {string} title
 * @param {{pills?: Child, text?: Child, actions?: Child}} [more]
 */
export const head = (title, { pills, text, actions } = {}) =>
  h(
    "div.head",
    null,
    h("div", null, h("div.row.wrap", null, h("h1", null, title), pills), text && h("p", null, text)),
    actions && h("div.row.wrap.end", null, actions),
  );

/**
 * @param {string} title
 * @param {Child} beside
 * @param {Child[]} content
 */
export const card = (title, beside, ...content) => h("section.card", { key: title }, h("header", null, h("h2", null, title), beside), content);

/**
 * @param {string} title
 * @param {Child[]} next The next step.
 */
export const empty = (title, ...next) =>
  h(
    "div.empty",
    null,
    h("b", null, title),
    next.map((step) => (typeof step === "string" ? h("p", null, step) : step)),
  );

/** @param {[string, Child][]} rows */
export const facts = (rows) =>
  h(
    "dl.pad.facts",
    null,
    rows.filter(([, value]) => value).map(([name, value]) => [h("dt", null, name), h("dd", null, value)]),
  );

/**
 * A button that is disabled if the caller may not use `method`, or the page is not live. A limited caller gets only the usable ones.
 * @param {Child} label
 * @param {Method} method
 * @param {(() => void) | string} target A function, or an address.
 * @param {Attributes} [attributes]
 */
export function action(label, method, target, attributes = {}) {
  if (isLimited() && !(may(method) && (typeof target !== "string" || mayOpen(target)))) return null;
  const onclick = typeof target === "string" ? () => location.assign(target) : target;
  return h("button.button", { type: "button", onclick, disabled: Boolean(obstacle(method)), title: obstacle(method) || undefined, ...attributes }, label);
}

/**
 * @param {Record<string, string>} choices
 * @param {string} chosen
 * @param {(choice: string) => void} choose
 */
export function segments(choices, chosen, choose) {
  /** @param {[string, string]} choice */
  const button = ([value, label]) => {
    const onclick = () => {
      choose(value);
      app.draw();
    };
    return h("button", { type: "button", "aria-pressed": String(value === chosen), onclick }, label);
  };
  return h("span.segments", null, Object.entries(choices).map(button));
}

/**
 * The first tab has no name in the address.
 * @param {string[]} names
 */
export function tabs(names) {
  /** @type {(name: string, at: number) => Child} */
  const tab = (name, at) => {
    const href = link(app.path.join("/"), { tab: at ? name : "" });
    return mayOpen(href) && h("a", { href, "aria-current": (asked("tab") || names[0]) === name && "page" }, capital(name));
  };
  return h("nav.tabs", { "aria-label": "Sections" }, names.map(tab));
}

/** @param {string} text */
export function command(text) {
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => toast("Copied."),
      () => toast("The browser does not allow copying. Select the text instead."),
    );
  return h(
    "div.command",
    null,
    h("pre", { tabindex: 0 }, text),
    h("button.button.small", { type: "button", onclick: copy, "aria-label": "Copy" }, icon("copy")),
  );
}

/** @param {ErrorText & {errors?: ErrorText[]}} error */
export function problem(error) {
  /** @param {ErrorText} cause */
  const line = (cause) =>
    h(
      "p",
      null,
      Boolean(cause.line) && cause.file !== "form" && `${cause.file}, line ${cause.line}: `,
      h("b", null, sentence(withoutFlags(cause.message))),
      " ",
      sentence(withoutFlags(cause.remedy ?? "")),
    );
  return h("div.alert", { role: "alert" }, mark("fail"), h("div", null, (error.errors ?? [error]).slice(0, 20).map(line)));
}

/**
 * @param {v1.FieldChange[]} changes
 * @param {number} [most]
 */
export function diff(changes, most = 12) {
  /** @type {(tag: string, sign: string, field: string, value?: string) => Child} */
  const line = (tag, sign, field, value) =>
    value !== undefined && h(tag, null, `${sign} ${field.replace(/^spec\./, "")}: ${withImageNames(value.length > 300 ? `${value.slice(0, 300)}…` : value)}`);
  const lines = changes
    .slice(0, most)
    .map(({ field, shown_field: shown = field, before, after }) => [line("del", "-", shown, before), line("ins", "+", shown, after)]);
  return changes.length > 0 && [h("pre.diff", null, lines), changes.length > most && h("p.note", null, `and ${changes.length - most} more`)];
}

/** @param {v1.FileDiff[]} diffs */
export function fileDiffs(diffs) {
  /** @param {string} text */
  const line = (text) =>
    text.startsWith("@@")
      ? h("span.dim", null, `from line ${/\+(\d+)/.exec(text)?.[1]}`)
      : h({ "-": "del", "+": "ins" }[text[0]] ?? "span", null, defused(text));
  return diffs.map(({ path, text }) =>
    h("div.pad", { key: `file ${path}` }, h("b", null, path), h("pre.diff.file", null, text.trimEnd().split("\n").map(line))),
  );
}

/**
 * @param {[string, number | undefined][]} parts Classes with their sizes.
 * @param {number} total
 */
export function meter(parts, total) {
  let end = 0;
  /** @param {[string, number | undefined]} part */
  const bar = ([tone, size = 0]) => {
    const width = size && Math.max(0.8, (100 * size) / total);
    end += width;
    return h("rect", { class: tone, x: `${Math.min(end, 100) - width}%`, width: `${width}%` });
  };
  return h("svg.meter", { "aria-hidden": "true" }, parts.map(bar));
}

/**
 * One cell for each cluster of a group. In a large fleet a bar stands for those that need no attention.
 * @param {v1.ClusterGroup} group
 * @param {{isLarge: boolean, healthy?: string, pick: (position: number) => void}} options
 */
export function cells({ cells: letters, counts }, { isLarge, healthy = "", pick }) {
  const classes = { ...CELLS, h: healthy };
  const positions = () => [...letters].flatMap((letter, at) => (isLarge && "hiu".includes(letter) ? [] : [at])).slice(0, isLarge ? 500 : undefined);
  /** @param {Event} event */
  const onclick = ({ target, currentTarget }) => {
    const at = [.../** @type {Element} */ (currentTarget).children].indexOf(/** @type {Element} */ (target));
    if (at >= 0) pick(positions()[at]);
  };
  const label = Object.entries(counts)
    .map(([health, total]) => `${total} ${HEALTH[health].word}`)
    .join(", ");
  const children = () => positions().map((at) => h("i", { key: "cell", class: Reflect.get(classes, letters[at]) }));
  const all = h("div.cells", { role: "img", "aria-label": label, "data-picks": true, memo: `${isLarge}${healthy}${letters}`, onclick }, children);
  const parts = Object.keys(HEALTH)
    .reverse()
    .filter((health) => health !== "idle");
  return isLarge
    ? h(
        "div.bulk",
        null,
        meter(
          parts.map((health) => [HEALTH[health].tone, counts[health]]),
          sum(counts),
        ),
        all,
      )
    : all;
}

/**
 * Each entry opens its clusters as a list, which serves keyboards and touch.
 * @param {Record<string, number>} counts
 * @param {(health: string) => string} address
 * @param {Record<string, string>} [words]
 */
export function legend(counts, address, words = {}) {
  /** @param {string} health */
  const entry = (health) =>
    h(
      "a",
      { key: health, href: address(health), "aria-current": asked("health") === health && "true" },
      h("i.cell", { class: health === "healthy" && words.healthy ? "new" : CELLS[health[0]] }),
      h("b", null, number(counts[health])),
      words[health] ?? HEALTH[health].word,
    );
  return h(
    "div.legend.end",
    null,
    Object.keys(HEALTH)
      .reverse()
      .filter((health) => counts[health] || asked("health") === health)
      .map(entry),
  );
}

/**
 * A heading, a cell, a class, and how the heading sorts the list. The first column names the row.
 * @template Row
 * @typedef {[string, (row: Row) => Child, string?, {direction?: "ascending" | "descending", sort: () => void}?]} Column
 */

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {(row: Row) => string | number} key
 * @param {Child} [corner] The heading of the column Select.
 */
export function table(columns, rows, key, corner) {
  const first = columns[0][2] === "pick" ? 1 : 0;
  /** @param {Row} row */
  const line = (row) =>
    h(
      "tr",
      { key: key(row) },
      columns.map(([name, cell, style], at) => h(at === first ? "th" : "td", { key: name, class: style, scope: at === first && "row" }, cell(row))),
    );
  /** @param {Column<Row>} column */
  const heading = ([name, , style, order]) => {
    const label = ["Select", "Actions"].includes(name) ? h("span.unseen", null, name) : name;
    const button = order && h("button.sort", { type: "button", title: "Sort by this usage", onclick: order.sort }, icon("down"), label);
    return h("th", { key: name, class: style, scope: "col", "aria-sort": order?.direction }, button ?? label, name === "Select" && corner);
  };
  return h(
    "div.scroll",
    { tabindex: 0 },
    h("table.rows", null, h("thead", null, h("tr", null, columns.map(heading))), h("tbody", { "data-steady": true }, rows.map(line))),
  );
}

/**
 * Saves a download as a file.
 * @template {DownloadMethod} M
 * @param {string} name
 * @param {M} method
 * @param {RequestOf<M>} request
 */
export async function save(name, method, request) {
  try {
    const href = URL.createObjectURL(await download(method, request));
    Object.assign(document.createElement("a"), { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  } catch (error) {
    toast(`${name} was not saved: ${details(error).message}.`);
  }
}

/**
 * A handler that loads something before it opens a dialog, and tells the user if that fails.
 * @param {() => Promise<unknown>} open
 */
export const afterLoading = (open) => () => void open().catch((error) => toast(sentence(details(error).message)));
