// The alerts, each with its state at the notifiers.

import { call } from "../../api.js";
import { app, asked, definePage, here, link, narrow, reloadSoon } from "../../app.js";
import { h } from "../../dom.js";
import { action, empty, HEALTH, head, icon, mark, segments } from "../../parts/basics.js";
import { age, capital, clock, count, number, sentence } from "../../text.js";
import { pageOf, sharedLabels } from "../overview.js";
import { silence } from "./silences.js";

/** @import * as v1 from "../../v1.js" */

const STATES = /** @type {const} */ (["firing", "pending", "silenced", "resolved"]);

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

/** @param {v1.Alert} alert */
function item({ key, state = "firing", problem, resolved_at, silenced_cases, silenced_by, deliveries, note }) {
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
      problem?.text && h("p.clamp", null, problem.text),
      problem && problem.shared.length > 0 && h("p", null, "All have ", sharedLabels(problem)),
      note && h("p", null, sentence(note)),
      silenced_by.length > 0 && h("p", null, `${count(silenced_cases, "case")} silenced by`, silenced_by.map(silencer)),
      deliveries.length ? deliveries.map(delivery) : h("p", null, "No notifier sends it."),
    ),
    h("div.since", null, h("span", null, capital(state)), h("p", null, time)),
    (state === "firing" || state === "pending") &&
      action("Silence…", "Alerts/Silence", () => silence(key), { class: "small", "aria-label": `Silence ${title}` }),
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
      return call("Alerts/List", { tenant: app.tenant, notifier: asked("notifier"), states: STATES.filter((state) => state === asked("state")) });
    },
    view({ alerts: rows, total, notifiers }) {
      const choices = { "": "All", ...Object.fromEntries(STATES.map((state) => [state, capital(state)])) };
      const none =
        asked("state") || asked("notifier")
          ? empty("Nothing matches.", h("a.button", { href: link("alerts") }, "Show all"))
          : empty("No alerts.", "Failing jobs, lost sites and problems of hosts appear here, and stay for a day after they are resolved.");
      return [
        head("Alerts", { text: "One alert for each cause, however many sites it affects." }),
        warnings(notifiers),
        h(
          "section.card",
          null,
          h(
            "header",
            null,
            h("h2", null, count(total, "alert")),
            asked("notifier") &&
              h(
                "a.button.small",
                { href: here({ notifier: null }), "aria-label": "Remove the filter notifier" },
                `notifier ${asked("notifier").slice(0, 63)}`,
                icon("close"),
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
