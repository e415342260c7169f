// The values of a chart in the form of a deployment: those that `-f` and `--set` give it.

import { h } from "../dom.js";
import { editor, field, section } from "../parts/fields.js";
import { isEqual } from "../parts/seen.js";
import { unique } from "../text.js";
import { hasSettings, onlyApplication } from "./deploy-settings.js";

/** @import {Form} from "./deploy-request.js" */

/** @typedef {{path?: string, text?: string, json?: string}} ValueForm A single value. `json` is the stored one. */
/** @typedef {{chartValues: string, chartSet: ValueForm[]}} ChartForm */

/**
 * The chart of a deployment that has only one.
 * @param {Pick<Form, "entry" | "existing">} form
 */
export function chartOf({ entry, existing }) {
  const charts = entry?.package.applications.filter(({ driver }) => driver === "helm") ?? [];
  return existing && charts.length === 1 ? charts[0] : undefined;
}

/**
 * A generated package has the values itself. For any other they are overrides.
 * @param {Pick<Form, "entry" | "existing">} form
 */
const storedOf = (form) => (hasSettings(form) ? chartOf(form)?.process?.chart : form.existing?.spec.overrides[chartOf(form)?.name ?? ""]);

/** @param {string} json A large value is a digest. */
const isInline = (json) => !json.startsWith("sha256:");

/** @param {string} json */
const textOf = (json) => (json.startsWith('"') ? String(JSON.parse(json)) : json);

/**
 * YAML that keeps nulls and empty objects, which have a meaning for Helm.
 * @type {(value: unknown, indent?: string) => string}
 */
const exactYaml = (value, indent = "") => {
  const fields = value && typeof value === "object" && !Array.isArray(value) ? Object.entries(value) : [];
  /** @param {string} key */
  const name = (key) => (/^(?!(true|false|null|yes|no|on|off|y|n)$)[a-z][\w./-]*$/i.test(key) ? key : JSON.stringify(key));
  return fields.map(([key, item]) => `\n${indent}${name(key)}:${exactYaml(item, `${indent}  `)}`).join("") || ` ${JSON.stringify(value)}`;
};

/**
 * @param {Pick<Form, "entry" | "existing">} form
 * @returns {ChartForm}
 */
export function chartValuesOf(form) {
  const stored = storedOf(form);
  // A single value with a placeholder is a variable of the package.
  const variables = Object.entries((chartOf(form) && hasSettings(form) && onlyApplication(form.entry)?.env) || {});
  const documents = (stored?.values ?? []).filter(isInline).map((json) => exactYaml(JSON.parse(json)).trim());
  return {
    chartValues: documents.join("\n---\n"),
    chartSet: [
      ...Object.entries(stored?.set ?? {}).map(([path, json]) => ({ path, text: textOf(json), json })),
      ...variables.flatMap(([name, text]) => (typeof text === "string" ? [{ path: name.replaceAll("__", "."), text }] : [])),
    ],
  };
}

/** @param {Form} form */
export const chartFields = (form) =>
  chartOf(form) &&
  section(
    "Chart",
    "As with helm -f and --set. Single values win.",
    (storedOf(form)?.values ?? []).every(isInline)
      ? field("Values in YAML", form.values, "chartValues", { rows: 10, wide: true, numbered: [] })
      : h("p.note.wide", null, "The values file is too large for this form. Replace it with muster deploy -f."),
    editor("single value", form.values.chartSet, (row) => [
      field("Path", row, "path", { placeholder: "image.tag" }),
      field("Set to", row, "text", { exact: true }),
    ]),
  );

/**
 * The parts of a request, and of its command, for the values that differ from `before`.
 * @param {ChartForm} values
 * @param {ChartForm} before
 * @param {boolean} merges Whether the request adds to the earlier values, which the form has to replace.
 */
export function chartChange(values, before, merges) {
  const rows = values.chartSet.filter(({ path, text }) => path || text);
  const hasSet = !isEqual(rows, before.chartSet);
  const hasValues = values.chartValues !== before.chartValues;
  const file = hasValues && values.chartValues.trim() ? [values.chartValues] : [];
  /** @type {(row: ValueForm) => string | undefined} An unchanged value keeps its type, and a list or an object stays JSON. */
  const jsonOf = ({ text = "", json }) => (json && text === textOf(json) ? json : /^[[{]/.test(json ?? "") ? text : undefined);
  const all = Object.entries(
    unique(
      "value",
      (hasSet ? rows : []).map((row) => [row.path ?? "", { json: jsonOf(row), text: row.text ?? "" }]),
    ),
  );
  const typed = Object.fromEntries(all.flatMap(([path, { json }]) => (json === undefined ? [] : [[path, json]])));
  const set = Object.fromEntries(all.flatMap(([path, { json, text }]) => (json === undefined ? [[path, text]] : [])));
  return {
    settings: hasSet || hasValues ? { values: file, set, chart: { set: typed } } : undefined,
    unset: [...(hasValues && (merges || !file.length) ? ["values"] : []), ...(hasSet && (merges || !rows.length) ? ["set"] : [])],
    flags: [
      file.length > 0 && "--values=values.yaml",
      ...all.map(([path, { json, text }]) => (json === undefined ? `--set=${path}=${text.replace(/[\\,{]/g, "\\$&")}` : `--set-json=${path}=${json}`)),
    ],
  };
}
