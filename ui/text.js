// Numbers, times and commands as text.

import { ApiError, json, now } from "./api.js";
import { app } from "./app.js";

/** @param {number | undefined} value */
export const number = (value) => (value ?? 0).toLocaleString("en");

/**
 * @param {number} value
 * @param {string} noun
 */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {Record<string, number>} counts */
export const sum = (counts) => Object.values(counts).reduce((total, value) => total + value, 0);

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * A first word that looks like a path or a field keeps its spelling.
 * @param {string} text
 */
export const sentence = (text) => (text ? (/^[a-z]+([ ,]|$)/.test(text) ? capital(text) : text) + (/[.!?]$/.test(text) ? "" : ".") : "");

/** @type {Record<string, number>} The units of durations in ms, the largest first. */
export const UNITS = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1_000 };

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1_000));
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3_600)];
  if (hours >= 48) return `${Math.floor(hours / 24)} days`;
  if (hours) return minutes % 60 ? `${hours} h ${minutes % 60} min` : `${hours} h`;
  return minutes ? `${minutes} min` : `${seconds} s`;
}

/**
 * An exact duration as manifests write it, such as `90s`.
 * @param {number} ms
 */
export function span(ms) {
  const [unit, size] = Object.entries(UNITS).find(([, own]) => ms >= own && ms % own === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}

/** @param {string} time */
export const age = (time) => duration(now() - Date.parse(time));

/**
 * The time of day, with the date unless it is today.
 * @param {string | number} time
 */
export function clock(time) {
  const date = new Date(time);
  const day = date.toDateString() === new Date(now()).toDateString() ? {} : /** @type {const} */ ({ day: "numeric", month: "short" });
  return date.toLocaleString("en-GB", { ...day, hour: "2-digit", minute: "2-digit" });
}

/**
 * A time with its year and its seconds.
 * @param {string} time
 */
export const moment = (time) => new Date(time).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });

/** @param {number} size */
export function bytes(size) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(size, 1)) / 10));
  return `${Number((size / 1_024 ** power).toFixed(1))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} value */
export const millicores = (value) => `${number(value)}m`;

/**
 * The parts of a caller such as `source:acme/stores@4f2a9c1`; null for any other.
 * @param {string} caller
 */
export function sourceOf(caller) {
  const [, tenant, name, commit = ""] = /^source:([a-z0-9-]+)\/([a-z0-9-]+)(?:@([0-9a-f]*))?$/.exec(caller) ?? [];
  return name ? { tenant, name, commit } : null;
}

/** @param {string} caller */
export function author(caller) {
  const own = sourceOf(caller);
  return own ? `${own.name}${own.commit && `@${own.commit}`} (git)` : caller.replace(/^(operator|person):/, "");
}

/** @param {string} commit */
export const shortId = (commit) => commit.slice(0, 7);

/**
 * A copy of an answer without the control characters with which a stranger's text could hide or reorder its neighbours.
 * @template Answer
 * @param {Answer} answer
 * @returns {Answer}
 */
export const defused = (answer) =>
  JSON.parse(JSON.stringify(answer), (_, value) => (typeof value === "string" ? value.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu, "\ufffd") : value));

/**
 * The first names of `total`.
 * @param {string[]} names
 * @param {number} total
 */
export const some = (names, total, most = 5) => names.slice(0, most).join(", ") + (total > most ? ` and ${number(total - most)} more` : "");

/** @param {Record<string, string>} labels */
export const pairs = (labels) => Object.entries(labels).map(([key, value]) => `${key}=${value}`);

/** @param {string} text */
export const list = (text) => text.split(/[\s,]+/).filter(Boolean);

/**
 * A mistake in a form. Thrown while a change is described, it is shown in place of the plan.
 * @param {string} message
 * @param {string} remedy
 */
export const invalid = (message, remedy) => new ApiError({ code: "INVALID_ARGUMENT", reason: "FIELD", message, remedy });

/**
 * An object with these entries. It rejects a repeated key, of which an object would keep only the last.
 * @template Value
 * @param {string} noun
 * @param {[string, Value][]} entries
 * @returns {Record<string, Value>}
 */
export function unique(noun, entries) {
  const keys = new Set();
  const repeated = entries.find(([key]) => keys.size === keys.add(key).size);
  if (repeated) throw invalid(`the ${noun} ${repeated[0]} is given twice`, "keep one of them");
  return Object.fromEntries(entries);
}

/**
 * Reads `a=b, c=d`. A word that ends with `-` removes its label. It throws for any other word.
 * @param {string} text
 */
export function labelsOf(text) {
  /** @type {(word: string) => [string, string | null]} */
  const pair = (word) => {
    const at = word.indexOf("=");
    if (at > 0) return [word.slice(0, at), word.slice(at + 1)];
    if (at < 0 && word.endsWith("-")) return [word.slice(0, -1), null];
    throw invalid(`the text ${word} is not a label`, "write KEY=VALUE, without spaces or commas in the value");
  };
  return unique("label", list(text).map(pair));
}

/**
 * Words for a shell. Each is quoted if it has to be.
 * @param {string[]} words
 */
export const shell = (words) => words.map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)).join(" ");

/**
 * A command for a shell, in this tenant.
 * @param {(string | number | false | undefined | null)[]} words
 */
export function muster(...words) {
  const own = words.filter((word) => word || word === 0).map(String);
  return shell(["muster", ...(app.tenant && !own.some((word) => /^--(everywhere|tenant=)/.test(word)) ? ["-t", app.tenant] : []), ...own]);
}

/**
 * The command that applies a manifest.
 * @param {string} text
 * @param {string} [reason]
 */
export function applying(text, reason) {
  let end = "EOF";
  while (text.includes(end)) end += "_";
  return `${muster("apply", "-f", "-", reason && `--reason=${reason}`)} <<'${end}'\n${text.trimEnd()}\n${end}`;
}

/**
 * YAML without empty fields. A string is quoted unless it is a plain word.
 * @param {unknown} value
 * @param {string} [indent]
 * @returns {string}
 */
export function yaml(value, indent = "") {
  /** @param {unknown} leaf */
  const scalar = (leaf) => (typeof leaf === "string" && /^(?!(true|false|null|yes|no|on|off|y|n)$)[a-z][\w/-]*$/i.test(leaf) ? leaf : json(leaf));
  if (typeof value !== "object" || value === null) return `${scalar(value)}\n`;
  if (Array.isArray(value)) return value.map((item) => `${indent}- ${yaml(item, `${indent}  `).trimStart() || "{}\n"}`).join("");
  const fields = Object.entries(value).map(([key, item]) => {
    const text = item === undefined || item === null ? "" : yaml(item, Array.isArray(item) ? indent : `${indent}  `);
    return text && `${indent}${scalar(key)}:${typeof item === "object" ? "\n" : " "}${text}`;
  });
  return fields.join("");
}
