// The tree of regions and sites, maintenance windows, and operations on hosts.

import { call, hex, requestId } from "../api.js";
import { app, asked, definePage, here, link, resource } from "../app.js";
import { h } from "../dom.js";
import { action, card, command, empty, HEALTH, head, icon, labels, mark, state, table } from "../parts/basics.js";
import { field, tick } from "../parts/fields.js";
import { tagOf } from "../parts/image.js";
import { filterField } from "../parts/list.js";
import { getObject, listObjects } from "../parts/objects.js";
import { create, perform, propose, step } from "../parts/plan.js";
import { parseSelector } from "../parts/selector.js";
import { countsText } from "../parts/targets.js";
import { siteLink, World } from "../parts/world.js";
import { age, applying, count, labelsOf, list, muster, number, pairs, some, yaml } from "../text.js";
import { deleteButton } from "./registry.js";
import { creating, searchable } from "./tasks.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */
/** @import {Objects} from "../parts/objects.js" */

/** A change of these resources needs the role of this method. */
const METHOD = "Hosts/Apply";
const ALLOW = "Infrastructure/Allow";
const PLACES = /** @type {const} */ (["region", "site", "cluster", "host"]);

/** @type {Record<string, string>} */
const TONES = { SUCCEEDED: "ok", ACTIVE: "ok", FAILED: "fail", INCOMPLETE: "warn", SKIPPED: "warn", RUNNING: "busy" };

/** @param {string} word */
const runState = (word) => state(TONES[word] ?? "wait", word.toLowerCase());

/** @param {object} values */
const filled = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value));

/** @param {"Region" | "Site"} kind */
function addPlace(kind) {
  /** @type {Partial<Record<"name" | "region" | "parent" | "timeZone" | "coordinates" | "labels", string>>} */
  const values = {};
  propose({
    title: `Create a ${kind.toLowerCase()}`,
    label: "Create",
    method: METHOD,
    fields: () => [
      field("Name", values, "name", { required: true }),
      field("In region", values, kind === "Site" ? "region" : "parent"),
      kind === "Site" && field("Time zone", values, "timeZone", { placeholder: "UTC", suggestions: Intl.supportedValuesOf("timeZone") }),
      kind === "Site" && field("Coordinates", values, "coordinates", { placeholder: "52.52, 13.405", note: "Latitude and longitude, for the map." }),
      field("Labels", values, "labels", { placeholder: "ring=early", note: "Its hosts and clusters inherit them." }),
    ],
    change() {
      const { name, labels: text, ...spec } = values;
      if (!name) return null;
      const request = create(kind, name, { labels: labelsOf(text ?? ""), spec: filled(spec) });
      return { calls: [request], command: applying(yaml(JSON.parse(request.text))) };
    },
  });
}

/** @param {Record<string, number>} counts */
const byHealth = (counts) =>
  Object.keys(counts).length
    ? Object.entries(counts).map(([health, count]) => h("div", null, state(HEALTH[health].tone, `${count} ${HEALTH[health].word}`)))
    : h("span.dim", null, "none");

/** @type {Column<v1.Place>[]} */
const PLACE_COLUMNS = [
  [
    "Place",
    ({ kind, name, depth }) =>
      h("span.place", null, h("span", null, "\u2003".repeat(depth)), kind === "site" ? h("a", { href: siteLink(name) }, name) : h("b", null, name)),
  ],
  ["Kind", ({ kind, time_zone }) => [kind, time_zone].filter(Boolean).join(", "), "roomy"],
  ["Hosts", ({ hosts }) => byHealth(hosts), "counts"],
  ["Clusters", ({ clusters }) => byHealth(clusters), "counts"],
  ["Labels", (place) => labels(place.labels), "roomy"],
  ["Actions", ({ kind, name, exists }) => exists && deleteButton(kind, "Objects/Delete", { name, resource: resource(`${kind}s/${name}`) }), "right"],
];

const PLACES_PER_PAGE = 100;

/** @param {v1.Place[]} places */
function placeTable(places) {
  const offset = Math.max(0, Math.min(Number(asked("offset")) || 0, places.length - 1));
  const rows = places.slice(offset, offset + PLACES_PER_PAGE);
  const steps = [
    offset > 0 && h("a.button.small", { key: "back", href: here({ offset: Math.max(0, offset - PLACES_PER_PAGE) }) }, "Previous"),
    offset + rows.length < places.length && h("a.button.small", { key: "on", href: here({ offset: offset + PLACES_PER_PAGE }) }, "Next"),
  ];
  const range = `${number(offset + 1)} to ${number(offset + rows.length)} of ${number(places.length)}`;
  return [
    table(PLACE_COLUMNS, rows, ({ kind, name }) => `${kind}/${name}`),
    rows.length < places.length && h("footer", null, h("span.note", null, range), h("span.row.end", null, steps)),
  ];
}

export function sites() {
  const world = new World();
  /** @type {{all?: v1.Place[], search: string, places: v1.Place[], sites: v1.Place[]}} The map is drawn often, so the search is kept. */
  let found = { search: "", places: [], sites: [] };
  /** @param {v1.Place[]} all */
  const view = (all) => {
    const search = asked("search").trim().toLowerCase();
    if (search !== found.search) world.reset();
    if (all !== found.all || search !== found.search) {
      const places = all.filter(({ name }) => name.includes(search));
      found = { all, search, places, sites: places.filter(({ kind }) => kind === "site") };
    }
    return [
      all.length > 0 && h("div.filters", { role: "search" }, filterField("search", "Search")),
      world.view(found.sites),
      h("section.card", { key: "places" }, found.places.length ? placeTable(found.places) : empty(all.length ? "Nothing matches." : "No sites yet.")),
    ];
  };
  const buttons = () => [
    action("Create a region", METHOD, () => addPlace("Region")),
    action([icon("plus"), "Create a site"], METHOD, () => addPlace("Site"), { class: "primary" }),
  ];
  return definePage({
    crumbs: [["Sites"]],
    load: () => call("Infrastructure/GetTree", { tenant: app.tenant }),
    view: ({ places }) => [head("Sites", { text: "Hosts and clusters inherit the labels of their regions and sites.", actions: buttons() }), view(places)],
  });
}

function addWindow() {
  /** @type {{by: string, freeze: boolean} & Partial<Record<"name" | "place" | "schedule" | "duration" | "start" | "end", string>>} */
  const values = { by: "", freeze: false };
  propose({
    title: "Create a window",
    label: "Create",
    method: METHOD,
    text: "Give a schedule and a duration, or a start and an end, in the local time of each site.",
    fields: () => [
      h(
        "div.fields",
        null,
        field("Name", values, "name", { required: true, wide: true }),
        field("For", values, "by", { choices: { "": "All hosts", ...Object.fromEntries(PLACES.map((kind) => [kind, `A ${kind}`])) } }),
        values.by && field(`Name of the ${values.by}`, values, "place", { required: true }),
      ),
      h(
        "div.fields",
        null,
        field("Schedule", values, "schedule", { placeholder: "0 2 * * *" }),
        field("Duration", values, "duration", { placeholder: "2h" }),
        field("Start", values, "start", { placeholder: "2026-12-24T18:00" }),
        field("End", values, "end"),
      ),
      tick("Freeze: block all updates during this window", values, "freeze"),
    ],
    change() {
      const { name, by, place, ...spec } = values;
      const isComplete = name && (!by || place) && (spec.duration || spec.end);
      return isComplete ? creating("Window", name, filled({ ...spec, ...(by && { [by]: place }) })) : null;
    },
  });
}

/** @type {Column<Objects["windows"]>[]} */
const WINDOW_COLUMNS = [
  ["Window", ({ meta, spec }) => [h("b", null, meta.name), spec.window.freeze && " (freeze)"]],
  ["Place", ({ spec }) => PLACES.flatMap((kind) => (spec.window[kind] ? `${kind} ${spec.window[kind]}` : []))[0] ?? "all hosts"],
  [
    "Times",
    ({ spec: { window: own } }) =>
      own.schedule ? `${own.schedule}${own.either_day ? " (either day)" : ""} for ${own.duration}` : `${own.start} to ${own.end}`,
    "text",
  ],
  ["Next", ({ upcoming }) => upcoming.map((text) => h("div", null, text)), "text roomy"],
  ["Actions", ({ meta }) => deleteButton("window", "Objects/Delete", meta), "right"],
];

export function windows() {
  const button = () => action([icon("plus"), "Create a window"], METHOD, addWindow, { class: "primary" });
  return definePage({
    crumbs: [["Windows"]],
    load: () => listObjects("windows"),
    view: (rows) => [
      head("Windows", { text: "Periods in which updates and reboots are allowed or blocked.", actions: button() }),
      searchable(WINDOW_COLUMNS, rows, empty("No windows yet.")),
    ],
  });
}

/** A removal of Kubernetes is missing here, because it begins on the page of its host. */
const ACTIONS = {
  reboot: "Reboot",
  update: "Update the operating system",
  upgrade: "Upgrade the agent",
  install_kubernetes: "Install Kubernetes",
  upgrade_kubernetes: "Upgrade Kubernetes",
};

const nameSuffix = () => hex(crypto.getRandomValues(new Uint8Array(4)));

/**
 * @param {string} [hosts]
 * @param {keyof typeof ACTIONS} [first] The action that is chosen at first.
 */
export function operate(hosts = "", first = "reboot") {
  const values = { action: /** @type {string} */ (first), hosts, selector: "", image: "", version: "", now: false };
  const suffix = nameSuffix();
  const name = () => `${values.action.replace("_", "-")}-${suffix}`;
  const needsVersion = () => values.action.endsWith("_kubernetes");
  /** @type {string[]} */
  let versions = [];
  // Without the list, the version can still be typed.
  call("Infrastructure/ListDistributions", { tenant: app.tenant }).then(
    ({ distributions }) => {
      versions = distributions.map(({ version }) => version);
      app.draw();
    },
    () => {},
  );
  propose({
    title: "Start an operation",
    label: "Start",
    method: METHOD,
    text: "One host goes first, and a failure stops the others. Each host has to allow it; a host that does not names the command.",
    next: () => link(`operations/${name()}`),
    fields: () => [
      field("Action", values, "action", { choices: ACTIONS }),
      values.action === "upgrade" && field("Digest of the image", values, "image", { required: true, note: tagOf(values.image) }),
      needsVersion() && field("Version", values, "version", { required: true, suggestions: versions, note: "One that muster kubernetes push has stored." }),
      field("Host names", values, "hosts", { lines: true, placeholder: "till-1, till-2" }),
      field("Or labels", values, "selector", { placeholder: "ring=early" }),
      tick("Ignore windows and freezes", values, "now"),
    ],
    async change() {
      const [image, version] = [values.action === "upgrade" && values.image, needsVersion() && values.version];
      const spec = { ...values, hosts: list(values.hosts), selector: await parseSelector(values.selector), image, version };
      return (spec.hosts.length || pairs(spec.selector).length) && version !== "" ? creating("Operation", name(), filled(spec)) : null;
    },
  });
}

/**
 * The plan names the releases and the volume claims that are lost.
 * @param {string} host
 * @param {string} installation
 */
export function removeKubernetes(host, installation) {
  const values = { now: false };
  const name = `remove-kubernetes-${nameSuffix()}`;
  propose({
    title: `Remove Kubernetes from ${host}`,
    label: "Remove",
    method: METHOD,
    name: host,
    destroys: () => true,
    next: link(`operations/${name}`),
    text: "All its data is deleted. The host and its other jobs stay.",
    fields: () => tick("Ignore windows and freezes", values, "now"),
    change: () => creating("Operation", name, filled({ action: "remove_kubernetes", hosts: [host], deleteData: { [host]: installation }, ...values })),
  });
}

/** @param {Pick<v1.OperationSpec, "hosts" | "selector">} spec */
const selectionText = ({ hosts, selector }) => [...hosts.slice(0, 5), ...(hosts.length > 5 ? ["others"] : []), ...pairs(selector)].join(", ") || "all hosts";

/** @param {v1.OperationSpec} spec */
function operationText({ action: own, hosts, selector, repeat, version }) {
  const where = selectionText({ hosts, selector });
  if (own === "configure") return `configuration of ${where}`;
  if (own?.endsWith("_kubernetes")) return [own.replace("_k", " K"), own.startsWith("upgrade") && "to", version, "on", where].filter(Boolean).join(" ");
  return `${repeat ? "repeated " : ""}${own} of ${where}`;
}

/** @type {Column<Objects["operations"]>[]} */
const OPERATION_COLUMNS = [
  ["Operation", ({ meta }) => h("a", { href: link(`operations/${meta.name}`) }, h("b", null, meta.name))],
  ["State", (row) => runState(row.operation.state)],
  ["Work", ({ spec }) => operationText(spec.operation), "text"],
  ["Hosts", (row) => countsText(row.operation), "text"],
  ["Actions", ({ meta, spec }) => spec.operation.action !== "configure" && deleteButton("operation", "Objects/Delete", meta), "right"],
];

/** @type {Column<Objects["hostconfigs"]>[]} */
const CONFIG_COLUMNS = [
  ["Configuration", ({ meta }) => h("a", { href: link(`operations/config-${meta.name}`) }, h("b", null, meta.name))],
  ["Hosts", ({ spec }) => selectionText(spec.host_config), "text"],
  [
    "Gives",
    ({ spec: { host_config: config } }) =>
      [...config.allow, ...Object.keys(config.settings), ...Object.keys(config.files)].map((text) => h("div", null, h("code", null, text))),
    "text roomy",
  ],
  ["Actions", ({ meta }) => deleteButton("configuration", "Objects/Delete", meta, { words: ["delete", "hostconfig", meta.name], needs: ALLOW }), "right"],
];

/** The button of a problem whose jobs wait for permissions. @param {v1.Problem} problem */
export function allowButton({ missing, deployment }) {
  if (!missing) return null;
  const text = "The hosts of its clusters give these permissions to all deployments.";
  return permissionButton({ user: deployment, text, allow: missing.allow, caution: missing.caution, deployment });
}

/** The button of an operation that managed hosts have skipped for a permission. @param {string} name @param {v1.HostRun[]} runs */
function allowRunsButton(name, runs) {
  const word = runs[0]?.action === "reboot" ? "reboot" : "os_update";
  const hosts = runs.filter((run) => run.state === "SKIPPED" && run.text.includes(`muster host allow ${word} `)).map((run) => run.host);
  const text = "The skipped hosts allow this from now on. Retry the operation once they are configured.";
  return hosts.length > 0 && permissionButton({ user: name, text, allow: [word], hosts });
}

/** @param {{user: string, text: string, allow: string[], caution?: string, deployment?: string, hosts?: string[]}} need */
function permissionButton({ user, text, allow, caution, deployment = "", hosts = [] }) {
  const ask = () =>
    perform({
      title: `Allow what ${user} needs`,
      label: "Allow",
      fields: () => [
        h("p", null, text),
        caution && h("p.alert", null, mark("warn"), caution),
        command(muster("host", "allow", ...allow, ...(deployment ? ["--deployment", deployment] : ["--host", ...hosts]))),
      ],
      async run() {
        const answer = await call(ALLOW, { tenant: app.tenant, allow, deployment, hosts, request_id: requestId() });
        const name = answer.operation.split("/").at(-1);
        return [
          name
            ? h("p", null, "Operation ", h("a", { href: link(`operations/${name}`) }, name), ` configures ${count(answer.hosts, "host")}.`)
            : h("p", null, "No host lacks these permissions."),
          answer.locked_hosts.length > 0 && h("p.warn", null, `Locked, and left out: ${some(answer.locked_hosts, answer.locked_hosts.length)}.`),
        ];
      },
    });
  return action("Allow…", ALLOW, ask, { class: "small" });
}

export function operations() {
  const button = () => action([icon("plus"), "Start an operation"], METHOD, () => operate(), { class: "primary" });
  return definePage({
    crumbs: [["Operations"]],
    load: () => Promise.all([listObjects("operations"), listObjects("hostconfigs")]),
    view: ([rows, configs]) => [
      head("Operations", { text: "Reboots, updates of the operating system, upgrades of agents, configurations, and Kubernetes on hosts.", actions: button() }),
      searchable(OPERATION_COLUMNS, rows, empty("No operations yet.")),
      configs.length > 0 &&
        card(
          "Host configurations",
          null,
          table(CONFIG_COLUMNS, configs, (row) => row.meta.name),
        ),
    ],
  });
}

/** @type {Column<v1.HostRun>[]} */
const RUN_COLUMNS = [
  ["Host", ({ host }) => h("a", { href: link(`hosts/${host}`) }, h("b", null, host))],
  ["State", (run) => runState(run.state)],
  ["For", ({ since }) => age(since)],
  ["Detail", ({ text }) => text, "text roomy"],
];

/** @param {string} name */
export function operation(name) {
  const method = "Infrastructure/RetryOperation";
  const retry = () =>
    propose({
      title: `Retry ${name}`,
      label: "Retry",
      method,
      change: () => ({ calls: [step(method, { resource: resource(`operations/${name}`) })], command: muster("retry", "operation", name) }),
    });
  return definePage({
    crumbs: [["Operations", "operations"], [name]],
    load: () => getObject("operations", name),
    view: ({ spec, operation: status }) => [
      head(name, {
        pills: runState(status.state),
        text: operationText(spec.operation),
        actions: [allowRunsButton(name, status.runs), Boolean(status.counts.FAILED || status.counts.SKIPPED) && action("Retry…", method, retry)],
      }),
      card(
        "Hosts",
        h("span.dim", null, countsText(status)),
        table(RUN_COLUMNS, status.runs, (run) => run.host),
      ),
    ],
  });
}
