// The last rehearsals of a deployment on its sites, and the dialog that asks for a drill.

import { call } from "../api.js";
import { app, link, resource } from "../app.js";
import { h } from "../dom.js";
import { card, command, state, table } from "../parts/basics.js";
import { perform } from "../parts/plan.js";
import { callIfAllowed, may } from "../rights.js";
import { age, capital, defused, duration, moment, muster, sentence } from "../text.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */

const PAGE = 50;
const TONES = { waiting: "wait", passed: "ok", failed: "fail", inconclusive: "warn", not_rehearsed: "skip" };

/** @param {v1.RehearsalEntry} entry */
const detail = ({ message, holds_rollout, checked, left_out, restore_ms, passed_at, state: verdict, output }) => [
  message && h("p", { class: verdict === "failed" && "fail" }, sentence(message)),
  holds_rollout && h("p.warn", null, "The cluster keeps its version until this has passed."),
  checked.map((line) => h("p.note", null, line)),
  Object.entries(left_out).map(([application, reason]) => h("p.note.warn", null, `Left out: ${application}: ${reason}`)),
  restore_ms > 0 && h("p.note", null, `The data was in place after ${duration(restore_ms)}.`),
  passed_at && verdict !== "passed" && h("p.note", null, `A restore last passed ${age(passed_at)} ago.`),
  output && h("details", null, h("summary.note", null, "Output"), h("pre.log.short", { tabindex: 0, role: "group", "aria-label": "Output" }, output)),
];

/** @type {Column<v1.RehearsalEntry>[]} */
const COLUMNS = [
  ["Cluster", ({ cluster, host }) => [h("a", { href: link(`clusters/${cluster}`) }, h("b", null, cluster)), host && h("p.note", null, `host ${host}`)]],
  ["Of", ({ kind = "", version }) => [capital(kind), version && h("p.note", null, version)]],
  ["State", ({ state: verdict = "waiting" }) => state(TONES[verdict], verdict.replace("_", " "))],
  ["Age", ({ time }) => time && h("span", { title: moment(time) }, age(time)), "num roomy"],
  ["Detail", detail, "dim text"],
];

/** @param {string} deployment */
export const loadRehearsals = (deployment) =>
  callIfAllowed("Backups/ListRehearsals", { tenant: app.tenant, deployment, page_size: PAGE, with_output: may("Logs/ReadLines") });

/**
 * @param {string} deployment
 * @param {v1.ListRehearsalsResponse | null} page
 */
export function rehearsalsView(deployment, page) {
  if (!page?.rehearsals.length) return null;
  const rows = table(COLUMNS, defused(page.rehearsals), ({ cluster, host, kind }) => `${cluster} ${host} ${kind}`);
  const more = ["These are the first sites. ", h("code", null, muster("get", "rehearsals", deployment)), " lists all."];
  return card("Rehearsals", null, h("div.rehearsals", null, rows), page.next_page_token && h("footer.note", null, h("span", null, more)));
}

/** @param {{deployment: string, cluster: string, host: string}} site */
export const rehearseRestore = ({ deployment, cluster, host }) =>
  perform({
    title: `Rehearse the restore of ${deployment} on ${host}`,
    label: "Rehearse",
    fields: () => [
      h("p.dim", null, "The host starts the deployment on its newest backup, in a closed network. The live jobs and their data stay as they are."),
      command(muster("backup", "rehearse", `${deployment}/${cluster}`)),
    ],
    async run() {
      const { rehearsals } = await call("Backups/RehearseBackup", { resource: resource(`deployments/${deployment}`), cluster, host });
      const asked = rehearsals.find((entry) => entry.state === "waiting");
      if (!asked) return h("p.fail", null, "Nothing is rehearsed. ", sentence(defused(rehearsals.at(0)?.message ?? "")));
      return h("p", null, "The host has the request. The page of ", h("a", { href: link(`deployments/${deployment}`) }, deployment), " will show the result.");
    },
  });
