// The alerts, each with its state at the notifiers.

import { call } from "../../api.js";
import { app, asked, definePage, here, link, narrow, reloadSoon } from "../../app.js";
import { h } from "../../dom.js";
import { action, empty, HEALTH, head, icon, mark, segments } from "../../parts/basics.js";
import { mayOpen } from "../../rights.js";
import { age, capital, clock, count, number, sentence, some } from "../../text.js";
import { pageOf, sharedLabels } from "../overview.js";
import { silence } from "./silences.js";

/** @import * as v1 from "../../v1.js" */

const STATES = /** @type {const} */ (["firing", "pending", "silenced", "resolved"]);

const seesNotifiers = () => mayOpen(link("notifiers"));

/** @param {v1.AlertDelivery} delivery */
function deliveryText({ state, delivered, announced_at }) {
  if (!announced_at || state === "pending") return state === "silenced" ? "silenced" : "not announced yet";
  const what = state === "resolved" ? "resolution " : "";
  return delivered ? `${what}delivered, ${clock(announced_at)}` : `${what}not delivered since ${clock(announced_at)}`;
}

/** @param {v1.AlertDelivery} own */
const delivery = (own) =>
  h(
    "p",
    { class: own.announced_at && !own.delivered && "warn" },
    h("a", { href: link("notifiers", { search: own.notifier }) }, h("b", null, own.notifier)),
    `: ${deliveryText(own)}`,
  );

/** @param {string} name Such as `silences/dry-dock`. */
function silencer(name) {
  const [kind, own] = name.split("/");
  return [" ", h("a.link", { href: kind === "silences" ? link(kind, { search: own }) : link(name) }, name)];
}

/**
 * @param {string} alert Its key.
 * @param {v1.AlertIncident} incident
 */
function incidentItem(alert, incident) {
  const { id, state = "firing", severity, title, since, resolved_at, cases, names } = incident;
  const times = [since && `began ${clock(since)}`, resolved_at && `resolved ${clock(resolved_at)}`, state === "silenced" && "silenced"];
  return h(
    "li",
    { key: `${id} ${since}`, "aria-current": Boolean(id) && id === asked("incident") && "true" },
    mark({ resolved: "ok", silenced: "skip" }[String(state)] ?? (severity === "critical" ? "fail" : "warn"), state),
    h(
      "div",
      null,
      h("b", null, title),
      h("p", null, [capital(severity), ...times].filter(Boolean).join(", ")),
      state !== "resolved" && names.some((name) => !title.includes(name)) && h("p", null, some(names, cases, names.length)),
    ),
    id &&
      state === "firing" &&
      action("Silence…", "Alerts/Silence", () => silence({ alert, incident }), { class: "small", "aria-label": `Silence the incident ${title}` }),
  );
}

/**
 * The incidents of an alert, with that of the address first. A single one would only repeat its alert.
 * @param {v1.Alert} alert
 */
function incidentsView({ key, incidents = [], open_incidents }) {
  if (incidents.length < (asked("key") ? 1 : 2)) return null;
  const sorted = incidents.toSorted((one, other) => Number(other.id === asked("incident")) - Number(one.id === asked("incident")));
  const all =
    open_incidents > incidents.length && h("li", null, h("a.link.note", { href: link("alerts", { key }) }, `All ${count(open_incidents, "incident")}`));
  return h(
    "ul.incidents",
    { "aria-label": "Incidents" },
    sorted.map((own) => incidentItem(key, own)),
    all,
  );
}

/** @param {v1.Alert} alert */
function item(alert) {
  const { key, state = "firing", problem, resolved_at, silenced_cases, silenced_by, deliveries, note } = alert;
  const title = problem?.title || key;
  const tone = { firing: HEALTH[problem?.health ?? ""]?.tone ?? "fail", pending: "wait", silenced: "skip", resolved: "ok" }[state];
  const time = resolved_at ? `${age(resolved_at)} ago` : problem?.since && `began ${age(problem.since)} ago`;
  return h(
    "li",
    { key },
    mark(tone),
    h(
      "div",
      null,
      problem?.id ? h("a", { href: pageOf(problem)[1] }, h("b", null, title)) : h("b", null, title),
      problem?.text && h("p.clamp", null, problem.shown_text ?? problem.text),
      problem && problem.shared.length > 0 && h("p", null, "All have ", sharedLabels(problem)),
      note && h("p", null, sentence(note)),
      silenced_by.length > 0 && h("p", null, `${count(silenced_cases, "case")} silenced by`, silenced_by.map(silencer)),
      seesNotifiers() && (deliveries.length ? deliveries.map(delivery) : h("p", null, "No notifier sends it.")),
    ),
    h("div.since", null, h("span", null, capital(state)), h("p", null, time)),
    (state === "firing" || state === "pending") &&
      action("Silence…", "Alerts/Silence", () => silence({ alert: key }), { class: "small", "aria-label": `Silence ${title}` }),
    incidentsView(alert),
  );
}

/** @param {v1.NotifierHealth[]} notifiers */
function warnings(notifiers) {
  const page = (/** @type {string} */ text) => h("a", { href: link("notifiers") }, text);
  if (!notifiers.length) return h("div.alert", null, icon("bell"), h("p", null, "Nobody is told about alerts until you ", page("create a notifier"), "."));
  const lines = notifiers.filter((own) => own.error).map((own) => h("p", null, "The notifier ", page(own.name), ` cannot send: ${own.error}`));
  return lines.length > 0 && h("div.alert", null, mark("fail"), h("div", null, lines));
}

export const alerts = () =>
  definePage({
    crumbs: [["Alerts"]],
    load() {
      reloadSoon();
      const states = STATES.filter((state) => state === asked("state"));
      return call("Alerts/List", { tenant: app.tenant, notifier: asked("notifier"), key: asked("key") || undefined, states });
    },
    view({ alerts: rows, total, notifiers }) {
      const choices = { "": "All", ...Object.fromEntries(STATES.map((state) => [state, capital(state)])) };
      const none =
        asked("state") || asked("notifier") || asked("key")
          ? empty("Nothing matches.", h("a.button", { href: link("alerts") }, "Show all"))
          : empty("No alerts.", "Failing jobs, lost sites and problems of hosts appear here, and stay for a day after they are resolved.");
      const isGone = asked("incident") && !asked("state") && !rows.some((row) => row.incidents?.some(({ id }) => id === asked("incident")));
      return [
        head("Alerts", { text: "One alert for each cause. Its cases that begin together are one incident, and one message." }),
        seesNotifiers() && warnings(notifiers),
        isGone && h("p.alert", null, icon("bell"), "The incident of this link is no longer listed. Resolved ones stay for a day."),
        h(
          "section.card",
          null,
          h(
            "header",
            null,
            h("h2", null, count(total, "alert")),
            ["notifier", "key"]
              .filter(asked)
              .map((name) =>
                h(
                  "a.button.small",
                  { href: here({ [name]: null, incident: null }), "aria-label": `Remove the filter ${name}` },
                  name === "key" ? "one cause" : `notifier ${asked(name).slice(0, 63)}`,
                  icon("close"),
                ),
              ),
            h(
              "div.end",
              { role: "group", "aria-label": "State" },
              segments(choices, asked("state"), (state) => narrow({ state })),
            ),
          ),
          rows.length ? h("ul.problems.alerts", { "data-steady": true }, rows.map(item)) : none,
          total > rows.length && h("footer.note", null, `${number(total - rows.length)} more; choose a state to see others`),
        ),
      ];
    },
  });
