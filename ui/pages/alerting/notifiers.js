// The notifiers, and whether they reach their receivers.

import { call } from "../../api.js";
import { app, definePage, link, reloadSoon } from "../../app.js";
import { h } from "../../dom.js";
import { action, command, empty, HEALTH, head, icon, labels, mark, state } from "../../parts/basics.js";
import { listObjects } from "../../parts/objects.js";
import { perform } from "../../parts/plan.js";
import { clock, count, muster, number, sentence, span } from "../../text.js";
import { deleteButton } from "../registry.js";
import { searchable } from "../tasks.js";
import { METHOD, notifierForm, TYPES } from "./notifier-form.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Column} from "../../parts/basics.js" */
/** @import {Objects} from "../../parts/objects.js" */

/** @typedef {Objects["notifiers"] & {health?: v1.NotifierHealth}} Row */

/** @param {v1.Meta} meta */
function test({ name, resource }) {
  perform({
    title: `Test notifier ${name}`,
    label: "Send a test",
    fields: () => [h("p.dim", null, "The receiver gets one alert that is marked as a test."), command(muster("notifier", "test", name))],
    async run() {
      const { message_id, node_id } = await call("Notifiers/Test", { resource });
      return [
        h("p.row", { role: "status" }, mark("ok"), "The receiver has accepted the test."),
        h("p.note", null, `Control node ${node_id} sent it as ${message_id}.`),
      ];
    },
  });
}

/** @param {Row} row */
function delivery({ problem, health }) {
  const [error, last] = [problem || health?.error, health?.last_success_at];
  return [
    error ? state("fail", "failing") : last ? state("ok", "delivers") : state("wait", "no alert sent yet"),
    error && h("p.note.fail", null, health?.failing_since && `Since ${clock(health.failing_since)}: `, sentence(error)),
    last && h("p.note", null, `Last accepted: ${clock(last)}`),
    health && health.undelivered > 0 && h("p.note.warn", null, `${count(health.undelivered, "alert")} not delivered`),
  ];
}

/** @param {Row} row */
const receiver = ({ spec: { notifier: own } }) => [own.type && TYPES[own.type], h("p.note", null, own.secret ? `secret ${own.secret}` : own.to.join(", "))];

/** @param {Row} row */
const sends = ({ spec: { notifier: own } }) => [
  own.health.map((health) => HEALTH[health].word).join(", "),
  own.for_ms ? `, after ${span(own.for_ms)} ` : " ",
  labels(own.selector),
  own.control_plane && h("p.note", null, "Also the problems of the control plane"),
  own.log_lines > 0 && h("p.note", null, `With ${count(own.log_lines, "log line")}`),
  own.heartbeat && h("p.note", null, `Heartbeat: secret ${own.heartbeat}`),
];

/**
 * @param {Objects["secrets"][]} secrets
 * @returns {Column<Row>[]}
 */
const columns = (secrets) => [
  ["Notifier", ({ meta }) => h("b", null, meta.name)],
  ["Delivery", delivery, "text"],
  ["Receiver", receiver, "text roomy"],
  ["Sends", sends, "text roomy"],
  ["Firing", ({ meta, health }) => h("a.link", { href: link("alerts", { notifier: meta.name }) }, number(health?.firing)), "num roomy"],
  [
    "Actions",
    (row) =>
      h(
        "div.buttons",
        null,
        action("Send a test…", "Notifiers/Test", () => test(row.meta), { class: "small", "aria-label": `Send a test to ${row.meta.name}` }),
        action("Edit…", METHOD, () => notifierForm(secrets, row), { class: "small", "aria-label": `Edit notifier ${row.meta.name}` }),
        deleteButton("notifier", "Objects/Delete", row.meta, { needs: METHOD }),
      ),
    "right",
  ],
];

export const notifiers = () =>
  definePage({
    crumbs: [["Notifiers"]],
    async load() {
      reloadSoon();
      const [found, secrets, alerts] = await Promise.all([
        listObjects("notifiers"),
        listObjects("secrets"),
        call("Alerts/List", { tenant: app.tenant, states: ["firing"] }),
      ]);
      return { rows: found.map((row) => ({ ...row, health: alerts.notifiers.find(({ name }) => name === row.meta.name) })), secrets };
    },
    view({ rows, secrets }) {
      const button = () => action([icon("plus"), "Create a notifier"], METHOD, () => notifierForm(secrets), { class: "primary" });
      const none = empty("No notifiers yet.", "A notifier sends alerts to Slack, Teams, PagerDuty, a webhook, Alertmanager or by mail.", button());
      return [head("Notifiers", { text: "Who is told about problems, and about their end.", actions: button() }), searchable(columns(secrets), rows, none)];
    },
  });
