// Fields of forms. Each writes into an object of the page, so that drawing again loses nothing.

import { app } from "../app.js";
import { h } from "../dom.js";
import { icon } from "./basics.js";
import { asShown, edited, invisibles, spliced } from "./paste.js";

/** @import {Attributes, Child} from "../dom.js" */

/**
 * @typedef {object} Options Any other property becomes an attribute.
 * @property {Child} [note] Text below the field.
 * @property {string} [error]
 * @property {boolean} [wide]
 * @property {Record<string, string>} [choices] Makes it a select.
 * @property {string[]} [suggestions]
 * @property {Record<string, string>} [titles] Shown beside the suggestions.
 * @property {number} [rows] Makes it a text area.
 * @property {number[]} [numbered] Numbers the lines of a text area, and marks these.
 * @property {boolean} [lines] Makes it a text area once it gets a line break. Other inputs reject such a paste.
 * @property {boolean} [exact] Like `lines`, for a value in which every character counts. Its note names the invisible ones.
 */

/** @typedef {{isTall?: boolean, caret?: number, error?: string, note?: string}} Pasted The effect of pastes on a field. */

/** @type {WeakMap<object, Map<PropertyKey, Pasted>>} */
const pastes = new WeakMap();

/**
 * @param {object} values
 * @param {PropertyKey} key
 */
function pastedInto(values, key) {
  const all = pastes.get(values) ?? new Map();
  pastes.set(values, all);
  if (!all.has(key)) all.set(key, {});
  return /** @type {Pasted} */ (all.get(key));
}

/**
 * The attributes with which a text field keeps or rejects the line breaks of a paste or a drop.
 * @param {object} values
 * @param {PropertyKey} key
 * @param {{isArea: boolean, grows: boolean, exact: boolean}} kind
 */
function editing(values, key, { isArea, grows, exact }) {
  const own = pastedInto(values, key);
  const present = () => String(Reflect.get(values, key) ?? "");
  /** @type {(event: Event, text?: string) => void} */
  const take = (event, text = "") => {
    if (isArea ? !(exact && text.includes("\r")) : !/[\r\n]/.test(text)) return;
    const element = /** @type {HTMLInputElement} */ (event.target);
    const kept = grows ? text : text.replace(/[\r\n]+$/, "");
    event.preventDefault();
    app.draw();
    if (!grows && /[\r\n]/.test(kept)) {
      own.error = "Nothing was pasted: the text has several lines, and this field takes one.";
      return;
    }
    const [from, to] = [element.selectionStart ?? 0, element.selectionEnd ?? 0];
    Reflect.set(values, key, spliced(present(), from, to, kept));
    Object.assign(own, { caret: from + asShown(kept).length, error: "", note: grows ? "" : "The line break at the end was left out." });
    element.dispatchEvent(new CustomEvent("input", { bubbles: true }));
    // The browser reports no change for a value that a script has set.
    element.dispatchEvent(new Event("change"));
  };
  return {
    onpaste: (/** @type {ClipboardEvent} */ event) => take(event, event.clipboardData?.getData("text/plain")),
    ondrop: (/** @type {DragEvent} */ event) => take(event, event.dataTransfer?.getData("text/plain")),
    /** @param {Event} event */
    oninput(event) {
      if (event instanceof CustomEvent) return;
      const { value } = /** @type {HTMLInputElement} */ (event.target);
      Reflect.set(values, key, exact ? edited(present(), value) : value);
      [own.error, own.note] = ["", ""];
      app.draw();
    },
    /** @param {HTMLInputElement} element A text area may have replaced the input that had the focus. */
    after(element) {
      if (own.caret === undefined) return;
      element.focus();
      element.setSelectionRange(own.caret, own.caret);
      own.caret = undefined;
    },
  };
}

/** The attributes of a text area whose lines stay beside their numbers. */
const UNWRAPPED = {
  wrap: "off",
  /** @param {{target: HTMLElement}} event */
  onscroll: ({ target }) => target.previousElementSibling?.scrollTo(0, target.scrollTop),
};

/**
 * @param {string} text
 * @param {number[]} marked
 */
function gutter(text, marked) {
  const { length } = text.split("\n");
  const numbers = () => Array.from({ length }, (_, at) => (marked.includes(at + 1) ? h("b", null, `${at + 1}\n`) : `${at + 1}\n`));
  return h("span.gutter", { "aria-hidden": "true", memo: `${length} ${marked}` }, numbers);
}

/**
 * @template {object} Values
 * @param {string} label
 * @param {Values} values
 * @param {keyof Values} key
 * @param {Options & Attributes} [options]
 */
export function field(
  label,
  values,
  key,
  { note: given, error: rejected, wide, choices, suggestions, titles, lines, numbered, exact = false, ...attributes } = {},
) {
  /** @param {Event} event */
  const oninput = ({ target }) => {
    Reflect.set(values, key, /** @type {HTMLSelectElement} */ (target).value);
    app.draw();
  };
  const [text, own, grows] = [String(values[key] ?? ""), pastedInto(values, key), Boolean(lines || exact)];
  own.isTall ||= /[\r\n]/.test(text);
  const isArea = Boolean(attributes.rows || own.isTall);
  const [error, remark] = [own.error || rejected, own.note || (exact && invisibles(text))];
  const note = remark ? [remark, given && " ", given] : given;
  const id = suggestions?.length && !isArea ? `suggestions-${label.replace(/\W/g, "-")}` : undefined;
  const common = { value: asShown(text), oninput, "aria-label": label, "aria-invalid": error && "true", ...attributes };
  const area = isArea && { rows: attributes.rows ?? 4, type: undefined, class: attributes.type === "password" && "masked" };
  const plain = { autocomplete: "off", autocapitalize: "off", spellcheck: "false", list: id };
  const typed = h(isArea ? "textarea" : "input", {
    ...plain,
    ...common,
    ...editing(values, key, { isArea, grows, exact }),
    ...area,
    ...(numbered && UNWRAPPED),
  });
  return h(
    "label.field",
    { key: label, class: wide && "wide" },
    h("span", null, label, attributes.required && h("span.note", null, "required")),
    h("span.input", null, choices ? [h("select", common, options(choices)), icon("down")] : [numbered && gutter(asShown(text), numbered), typed]),
    id &&
      h(
        "datalist",
        { id },
        suggestions?.map((value) => h("option", { value, label: titles?.[value] || undefined })),
      ),
    (error || note) && h("span.note", { class: error && "fail", role: own.error && "alert" }, error || note),
  );
}

/**
 * A field that chooses files.
 * @param {string} label
 * @param {(event: Event) => void} oninput
 * @param {Attributes} [attributes]
 */
export const picker = (label, oninput, attributes) =>
  h("label.field", { key: label }, h("span", null, label), h("input", { type: "file", oninput, ...attributes }));

/** @param {Record<string, string>} choices */
const options = (choices) => Object.entries(choices).map(([value, text]) => h("option", { key: value, value }, text));

/** @param {string[]} values */
export const choicesOf = (values) => Object.fromEntries(values.map((value) => [value, value]));

/**
 * A select without a visible label.
 * @param {string} label
 * @param {Record<string, string>} choices
 * @param {string} value
 * @param {(value: string) => void} choose
 */
export function chooser(label, choices, value, choose) {
  /** @param {Event} event */
  const onchange = ({ target }) => choose(/** @type {HTMLSelectElement} */ (target).value);
  return h("label.input.plain", { key: label }, h("select", { "aria-label": label, value, onchange }, options(choices)), icon("down"));
}

/**
 * @template {object} Values
 * @param {string} label
 * @param {Values} values
 * @param {keyof Values} key
 */
export function tick(label, values, key) {
  const oninput = () => {
    Reflect.set(values, key, !values[key]);
    app.draw();
  };
  return h("label.tick", { key: label }, h("input", { type: "checkbox", checked: Boolean(values[key]), oninput }), label);
}

let entries = 0;

/** @type {WeakMap<object, number>} */
const keys = new WeakMap();

/**
 * Edits a list of objects.
 * @template {object} Item
 * @param {string} noun
 * @param {Item[]} items
 * @param {(item: Item) => Child} fields
 * @param {{make?: () => Item, boxed?: boolean, below?: (item: Item) => Child}} [options]
 */
export function editor(noun, items, fields, { make = () => /** @type {Item} */ ({}), boxed, below } = {}) {
  /** @param {() => unknown} edit */
  const changing = (edit) => (/** @type {Event} */ event) => {
    edit();
    event.target?.dispatchEvent(new Event("input", { bubbles: true }));
    app.draw();
  };
  /** @type {(item: Item, at: number) => Child} */
  const entry = (item, at) => {
    if (!keys.has(item)) keys.set(item, ++entries);
    const remove = h(
      "button.button.quiet.square",
      { type: "button", "aria-label": `Remove ${noun} ${at + 1}`, onclick: changing(() => items.splice(at, 1)) },
      icon("close"),
    );
    return h(
      "div.entry",
      { key: keys.get(item), class: boxed && "boxed", role: "group", "aria-label": `${noun} ${at + 1}` },
      fields(item),
      remove,
      below?.(item),
    );
  };
  return h(
    "div.editor.wide",
    { key: noun },
    items.map(entry),
    h("button.button.small", { type: "button", onclick: changing(() => items.push(make())) }, icon("plus"), `Add ${noun}`),
  );
}

/**
 * @param {string} title
 * @param {string} note
 * @param {Child[]} fields
 */
export const section = (title, note, ...fields) =>
  h("section.part-of-form", { key: title }, h("div", null, h("h2", null, title), h("p.note", null, note)), h("div.fields", null, fields));
