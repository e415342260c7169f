// The silences, and the form that creates one.

import { call, details } from "../../api.js";
import { app, definePage, link, reloadSoon, toast } from "../../app.js";
import { h } from "../../dom.js";
import { action, empty, head, icon, labels, state } from "../../parts/basics.js";
import { field, tick } from "../../parts/fields.js";
import { listObjects } from "../../parts/objects.js";
import { propose, step } from "../../parts/plan.js";
import { parseSelector } from "../../parts/selector.js";
import { isLimitedIn, may } from "../../rights.js";
import { clock, list, muster, pairs, sentence, some } from "../../text.js";
import { searchable } from "../tasks.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Column} from "../../parts/basics.js" */
/** @import {Objects} from "../../parts/objects.js" */

const METHOD = "Alerts/Silence";
/** A method of the role that deletes silences, and whose own may last longer than a day. */
const MANAGE = "Notifiers/Test";
const SCOPES = /** @type {const} */ (["region", "site", "cluster", "host", "deployment"]);

/** @param {{alert?: string, incident?: v1.AlertIncident}} [start] The key of an alert, perhaps with one of its incidents. */
export function silence({ alert = "", incident: clicked } = {}) {
  // Support's silences end within a day, and a limited one names a place of the caller.
  const [isBrief, needsPlace] = [!may(MANAGE), isLimitedIn(METHOD)];
  const incident = needsPlace ? undefined : clicked;
  const values = {
    alert: incident ? "" : alert,
    cases: "",
    by: needsPlace ? "cluster" : "",
    target: "",
    selector: "",
    all: false,
    later: false,
    duration: "2h",
    window: "",
    reason: "",
  };
  let isLoading = Boolean(values.alert);
  // The form names the cases that the alert has now, so one that begins while it is open is still announced.
  const loaded =
    isLoading &&
    call("Alerts/List", { tenant: app.tenant, key: alert })
      .then(({ alerts }) => alerts.find(({ key }) => key === alert)?.case_names)
      .catch((error) => toast(sentence(details(error).message)))
      .then((names) => {
        [values.cases, isLoading] = [names?.join(", ") ?? "", false];
        app.draw();
      });
  const isNarrowed = () => Boolean(incident || values.alert.trim() || values.by || values.selector.trim());
  const isOfControl = () => /^control(\/|$)/.test(incident ? alert : values.alert.trim());
  const named = () => (values.alert.trim() ? list(values.cases) : []);
  /** A click on an alert must not silence its later cases unless the user asks for that. */
  const isWider = () => Boolean(alert && !isLoading && values.alert.trim() && !named().length && !values.by && !values.selector.trim());
  const choices = { ...(!needsPlace && { "": "Everything" }), ...Object.fromEntries(SCOPES.slice(needsPlace ? 2 : 0).map((kind) => [kind, `A ${kind}`])) };
  const scope = () => [
    field("Alert", values, "alert", { wide: true, placeholder: "any alert", note: "Its key, such as lost, or the first parts, such as jobs/shop." }),
    values.alert.trim() &&
      field("Only these cases", values, "cases", {
        wide: true,
        lines: true,
        disabled: isLoading,
        placeholder: "all",
        note: "Names of jobs, hosts or clusters.",
      }),
    field("Of", values, "by", { choices }),
    values.by && field(`Name of the ${values.by}`, values, "target", { required: true }),
    field("With all these labels", values, "selector", { wide: true, placeholder: "ring=pilot" }),
    !isNarrowed() && h("div.wide", null, tick("Silence all alerts of this tenant", values, "all")),
    isWider() && h("div.wide", null, tick("Also silence the cases that begin later", values, "later")),
  ];
  function effect() {
    if (isLoading) return "Reading the cases of this alert…";
    const names = incident ? some(incident.names, incident.cases, Math.min(incident.names.length, 5)) : some(named(), named().length);
    if (incident || names) return ["This silences only ", h("b", null, names), ". Notifiers still announce other cases of this alert."];
    return "Notifiers do not announce what matches all these fields, including failures that begin later.";
  }
  propose({
    title: incident ? "Silence an incident" : alert ? "Silence an alert" : "Create a silence",
    label: "Silence",
    method: METHOD,
    fields: () => [
      h("p.dim", null, effect()),
      h(
        "div.fields",
        null,
        !incident && scope(),
        field("Duration", values, "duration", {
          required: !values.window,
          note: isBrief ? "Such as 90m, and at most 1d." : "Such as 90m or 3d. With a window it may be empty.",
        }),
        !isBrief && field("Only during the window", values, "window", { placeholder: "at any time" }),
        field("Reason", values, "reason", { required: true, wide: true, note: isOfControl() && "The viewers of this tenant see the silence and its reason." }),
      ),
    ],
    async change() {
      await loaded;
      const [key, target, duration, window, reason] = [values.alert, values.target, values.duration, values.window, values.reason].map((text) => text.trim());
      const [selector, all] = [await parseSelector(values.selector), !isNarrowed()];
      if (!reason || (values.by && !target) || (all && !values.all) || (isWider() && !values.later) || !(duration || window)) return null;
      const spec = { alert: key, cases: named(), selector, all, window: window || undefined, reason, ...(values.by ? { [values.by]: target } : {}) };
      const flags = {
        incident: incident?.id,
        alert: key,
        [values.by]: values.by && target,
        selector: pairs(selector).join(","),
        for: duration,
        window,
        reason,
      };
      const words = [...Object.entries(flags).map(([flag, value]) => value && `--${flag}=${value}`), ...named().map((name) => `--case=${name}`)];
      return { calls: [step(METHOD, { tenant: app.tenant, spec, incident: incident?.id, duration })], command: muster("silence", all && "--all", ...words) };
    },
  });
}

/** @param {Objects["silences"]} row */
function endButton({ meta: { name, resource }, silence_state }) {
  const isOver = silence_state === "expired";
  const label = isOver ? "Delete" : "End";
  // Support ends its own silences. Their names end with a digest of the author, which the plan checks.
  const isSupport = !may(MANAGE) && may(METHOD) && /-[0-9a-f]{8}$/.test(name);
  const method = isSupport ? METHOD : MANAGE;
  const end = () => (isSupport ? step(METHOD, { tenant: app.tenant, name, duration: "0s" }) : step("Objects/Delete", { resource }));
  const open = () =>
    propose({
      title: `${label} silence ${name}`,
      label,
      method,
      text: isOver ? undefined : "The silence is deleted, and notifiers announce the problems that it has hidden.",
      change: () => ({ calls: [end()], command: muster("delete", "silence", name) }),
    });
  return action(`${label}…`, method, open, { class: "small", "aria-label": `${label} silence ${name}` });
}

/** @param {Objects["silences"]} row */
function matches({ spec: { silence: own } }) {
  const parts = [
    own.all && "all alerts",
    own.alert && `alert ${own.alert}`,
    own.cases?.length && `only ${some(own.cases, own.cases.length)}`,
    ...SCOPES.map((kind) => own[kind] && `${kind} ${own[kind]}`),
  ];
  return [parts.filter(Boolean).join(", "), " ", labels(own.selector)];
}

/** @param {Objects["silences"]} row */
const times = ({ spec: { silence: own } }) => [
  own.window && ["during ", h("a.link", { href: link("windows", { search: own.window }) }, own.window), " "],
  own.until && h("time", { title: new Date(own.until).toLocaleString("en-GB") }, `until ${clock(own.until)}`),
];

/** @type {Column<Objects["silences"]>[]} */
const COLUMNS = [
  ["Silence", (row) => [h("b", null, row.meta.name), h("p.note", null, matches(row))], "text"],
  ["State", ({ silence_state: own = "active" }) => state({ active: "busy", waiting: "wait", expired: "skip" }[own], own)],
  ["Time", times, "text roomy"],
  ["Reason", ({ spec, problem }) => [spec.silence.reason, problem && h("p.warn", null, problem)], "text roomy"],
  ["Actions", endButton, "right"],
];

export function silences() {
  const button = () => action([icon("plus"), "Create a silence"], METHOD, () => silence(), { class: "primary" });
  return definePage({
    crumbs: [["Silences"]],
    async load() {
      reloadSoon();
      const rows = await listObjects("silences");
      return rows.toSorted((one, other) => Number(one.silence_state === "expired") - Number(other.silence_state === "expired"));
    },
    view: (rows) => [
      head("Silences", { text: "A silence hides problems from notifiers for a time. An announced alert still gets its resolution.", actions: button() }),
      searchable(COLUMNS, rows, empty("No silences.", "Create one before planned work at a site, or from an alert that you already know about.", button())),
    ],
  });
}
