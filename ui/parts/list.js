// A list that the node filters, sorts and counts. Its filter, order and offset are in the address.

import { ApiError, call } from "../api.js";
import { app, asked, here, link, narrow, reloadSoon } from "../app.js";
import { h } from "../dom.js";
import { callIfAllowed } from "../rights.js";
import { age, count, number } from "../text.js";
import { empty, HEALTH, icon, labels, legend, problem, state, table } from "./basics.js";
import { chooser } from "./fields.js";
import { hasUsage, usageColumns, usageNotes, usageOrders } from "./usage/columns.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure, RequestOf} from "../api.js" */
/** @import {Attributes, Child} from "../dom.js" */
/** @import {Column} from "./basics.js" */

/** @typedef {RequestOf<"Fleet/List">} Filter */
/** @typedef {Omit<v1.ListFleetResponse, "revision" | "with_usage"> & {kind: string, error?: Failure}} List */

const PAGE = 50;
/** @type {(keyof Filter)[]} */
const FILTERS = ["search", "selector", "health", "problem", "wave", "deployment", "cluster", "host"];
const ORDERS = { health: "Worst first", name: "By name", "-name": "By name, reversed", since: "Newest first", "-since": "Oldest first" };

/** @type {(kind: string, name?: string) => Child} */
const reference = (kind, name) => name && h("a", { href: link(`${kind}/${name}`) }, name);

/** @type {(title: string, kind: string) => Column<v1.FleetRow>} */
const named = (title, kind) => [title, (row) => h("b", null, reference(kind, row.name))];

/** @type {(title: string) => Column<v1.FleetRow>} */
const ready = (title) => [title, (row) => `${number(row.ready)} of ${number(row.total)}`, "num roomy"];

/**
 * The versions that the jobs of a row run, the most frequent first. It is empty unless one differs from `row.version`.
 * @param {v1.FleetRow} row
 */
export function otherVersions({ version, running = {} }) {
  const all = Object.entries(running).sort(([, one], [, other]) => other - one);
  if (all.every(([own]) => own === version)) return [];
  return all.map(([own, jobs]) => (own || "an earlier version") + (all.length > 1 ? ` (${count(jobs, "job")})` : ""));
}

/** @param {v1.FleetRow} row */
function versions(row) {
  const [{ version = "", running = {} }, others] = [row, otherVersions(row)];
  if (!others.length) return h("span", { class: !running[version] && "dim", title: !running[version] && "No job runs it" }, version);
  return [others.map((own) => h("p", null, own)), !running[version] && h("p.note.warn", null, `not ${version}`)];
}

/** @param {v1.JobFailure} failure */
export const failureText = ({ reason, time }) => (time ? `${reason}, ${age(time)} ago` : reason);

/** @type {Column<v1.FleetRow>} */
export const RESTARTS = ["Restarts", ({ restarts }) => h("span", { class: !restarts && "dim" }, number(restarts)), "num roomy"];

/** @type {Record<string, Column<v1.FleetRow>>} */
const COMMON = {
  state: ["State", (row) => state(HEALTH[row.health].tone, row.state === "lost" ? HEALTH.lost.word : row.state)],
  detail: [
    "Detail",
    ({ detail, shown_detail: shown, last_failure: last }) => (shown ?? detail) || (last && `Last failure: ${failureText(last)}`),
    "dim text roomy",
  ],
  since: ["For", (row) => age(row.since), "dim num right roomy"],
  labels: ["Labels", (row) => labels(row.labels), "text roomy"],
  host: ["Host", (row) => reference("hosts", row.host), "roomy"],
  version: ["Version", versions, "roomy"],
};

/** @type {Record<string, Column<v1.FleetRow>[]>} */
const COLUMNS = {
  hosts: [
    named("Host", "hosts"),
    COMMON.state,
    ["Cluster", (row) => reference("clusters", row.cluster), "roomy"],
    ["Jobs", (row) => number(row.total), "num roomy"],
    COMMON.labels,
    COMMON.detail,
    COMMON.since,
  ],
  clusters: [named("Cluster", "clusters"), COMMON.state, ready("Hosts in contact"), COMMON.labels, COMMON.detail, COMMON.since],
  deployments: [named("Deployment", "deployments"), COMMON.state, COMMON.version, ready("Jobs running"), COMMON.detail, COMMON.since],
  targets: [named("Cluster", "clusters"), COMMON.state, COMMON.version, ready("Jobs running"), COMMON.detail, COMMON.since],
  jobs: [named("Job", "jobs"), COMMON.state, COMMON.host, COMMON.version, RESTARTS, COMMON.detail, COMMON.since],
  volumes: [
    ["Volume", (row) => h("b", null, row.name)],
    ["State", (row) => state(HEALTH[row.health].tone, row.state)],
    COMMON.host,
    COMMON.detail,
    COMMON.since,
  ],
};

/**
 * Loads the page of a list that the address names. A mistake in the filter is part of the result.
 * @param {string} kind
 * @param {Filter} [scope]
 * @returns {Promise<List>}
 */
export async function loadList(kind, scope = {}) {
  const filter = Object.fromEntries(FILTERS.filter(asked).map((name) => [name, name === "health" ? asked(name).split(",") : asked(name)]));
  /** @type {Filter} */
  const request = { tenant: app.tenant, kind, order_by: asked("order") || "health", offset: asked("offset") || 0, page_size: PAGE, ...filter, ...scope };
  if (hasUsage(kind)) reloadSoon();
  try {
    return { kind, ...(await call("Fleet/List", { ...request, with_usage: hasUsage(kind) })) };
  } catch (error) {
    if (!(error instanceof ApiError) || error.details.code !== "INVALID_ARGUMENT") throw error;
    return { kind, rows: [], total: 0, counts: {}, silent_nodes: [], error: error.details };
  }
}

/**
 * The row of one resource, which has its health.
 * @param {string} kind
 * @param {Filter} scope
 */
export const loadRow = async (kind, scope) => (await call("Fleet/List", { tenant: app.tenant, kind, ...scope, page_size: 1 })).rows.at(0);

/**
 * Opens the cluster at a position of a list.
 * @param {Filter} filter
 */
export const openCluster = (filter) => (/** @type {number} */ offset) =>
  loadRow(filter.kind ?? "clusters", { ...filter, offset }).then(
    (row) => row && location.assign(link(`clusters/${row.name}`)),
    () => {},
  );

/** @type {string[]} Labels of the rows, for the field of the selector. */
let suggestions = [];

/** @param {string} kind */
async function suggest(kind) {
  const { keys = [] } = (await callIfAllowed("Fleet/ListLabels", { tenant: app.tenant, kind }).catch(() => null)) ?? {};
  const few = keys.filter((label) => label.values_total <= 50);
  suggestions = few.flatMap((label) => Object.keys(label.values).map((value) => `${label.key}=${value}`)).slice(0, 300);
  app.draw();
}

/**
 * A field of the address.
 * @param {string} name
 * @param {string} label
 * @param {Attributes} [attributes]
 */
export function filterField(name, label, attributes) {
  /** @param {Event} event */
  const oninput = ({ target }) => narrow({ [name]: /** @type {HTMLInputElement} */ (target).value });
  const own = { value: asked(name), placeholder: label, "aria-label": label, autocomplete: "off", spellcheck: "false", oninput, ...attributes };
  return h("label.input", { key: name }, name === "search" && icon("search"), h("input", own));
}

/**
 * @param {List} list The result of `loadList`.
 * @param {object} options
 * @param {Child} options.none The content of a list that is empty without a filter.
 * @param {Map<string, v1.FleetRow>} [options.selected] The chosen rows by name.
 * @param {Child} [options.actions] For the chosen rows.
 * @param {Column<v1.FleetRow>[]} [options.more]
 */
export function listView({ kind, rows, total, counts, silent_nodes, error }, { none, selected: chosen, actions, more = [] }) {
  const selected = [actions].flat().some(Boolean) ? chosen : undefined;
  const [offset, isFiltered] = [Number(asked("offset")) || 0, FILTERS.some(asked)];
  // An action must not reach rows that the user cannot see.
  for (const name of selected?.keys() ?? []) {
    const row = rows.find((row) => row.name === name);
    if (row) selected?.set(name, row);
    else if (selected?.delete(name)) app.draw();
  }
  if (!total && !isFiltered && !error) return h("section.card", null, none);
  /** @param {v1.FleetRow} row */
  const toggle = (row) => {
    if (!selected?.delete(row.name)) selected?.set(row.name, row);
    app.draw();
  };
  const hasAll = selected?.size === rows.length;
  const toggleAll = () => {
    selected?.clear();
    for (const row of hasAll ? [] : rows) selected?.set(row.name, row);
    app.draw();
  };
  const all = h("input", {
    type: "checkbox",
    "aria-label": total > rows.length ? "Select all on this page" : "Select all",
    checked: hasAll,
    onchange: toggleAll,
    after: (/** @type {HTMLInputElement} */ element) => Object.assign(element, { indeterminate: Boolean(selected?.size) && !hasAll }),
  });
  /** @type {Column<v1.FleetRow>[]} */
  const pick = selected
    ? [
        [
          "Select",
          (row) => h("input", { type: "checkbox", "aria-label": `Select ${row.name}`, checked: selected.has(row.name), onchange: () => toggle(row) }),
          "pick",
        ],
      ]
    : [];
  const scopes = FILTERS.slice(3).filter(asked);
  const clear = h("a.button", { href: link(app.path.join("/"), { tab: asked("tab") }) }, "Show all");
  return [
    h(
      "div.filters",
      { role: "search" },
      filterField("search", "Search"),
      filterField("selector", "Labels: region=north, !pilot", { list: "labels", onfocus: () => suggest(kind) }),
      h(
        "datalist",
        { id: "labels" },
        suggestions.map((value) => h("option", { value })),
      ),
    ),
    error && problem(error),
    h(
      "section.card",
      { key: "list" },
      h(
        "header",
        null,
        h("h2", null, `${number(total)} ${(kind === "targets" ? "clusters" : kind).slice(0, total === 1 ? -1 : undefined)}`),
        scopes.map((name) =>
          h(
            "a.button.small",
            { href: here({ [name]: null }), "aria-label": `Remove the filter ${name}` },
            name === "problem" ? "one problem" : `${name} ${asked(name).slice(0, 63)}`,
            icon("close"),
          ),
        ),
        selected?.size
          ? [h("span.dim", null, `${selected.size} selected`), actions]
          : chooser("Order", { ...ORDERS, ...usageOrders(kind) }, asked("order") || "health", (order) => narrow({ order })),
        legend(counts, (health) => here({ health: asked("health") === health ? null : health })),
      ),
      rows.length
        ? table(
            [...pick, ...COLUMNS[kind].toSpliced(2, 0, ...usageColumns(kind)), ...more],
            rows,
            (row) => `${row.resource} ${kind === "volumes" && row.host}`,
            all,
          )
        : empty("Nothing matches.", clear),
      usageNotes(rows, silent_nodes),
      total > PAGE &&
        h(
          "footer",
          null,
          h("span.note", null, `${number(offset + 1)} to ${number(offset + rows.length)} of ${number(total)}`),
          h(
            "span.row.end",
            null,
            offset > 0 && h("a.button.small", { key: "back", href: here({ offset: Math.max(0, offset - PAGE) }) }, "Previous"),
            offset + PAGE < total && h("a.button.small", { key: "on", href: here({ offset: offset + PAGE }) }, "Next"),
          ),
        ),
    ),
  ];
}
