// The newest backup of each deployment on each host, and the policies that make them.

import { ApiError, call } from "../api.js";
import { app, asked, definePage, here, link, reloadSoon, resource } from "../app.js";
import { h } from "../dom.js";
import { action, card, command, empty, head, icon, problem, state, table } from "../parts/basics.js";
import { field } from "../parts/fields.js";
import { filterField } from "../parts/list.js";
import { listObjects } from "../parts/objects.js";
import { offer, perform, propose } from "../parts/plan.js";
import { age, bytes, list, moment, muster, sentence } from "../text.js";
import { deleteButton } from "./registry.js";
import { rehearseRestore } from "./rehearsals.js";
import { creating } from "./tasks.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */
/** @import {Objects} from "../parts/objects.js" */

/** A change of a policy needs the role of this method. */
const METHOD = "Backups/Forget";
const PAGE = 50;
/** @type {Record<string, string>} */
const TONES = { ok: "ok", pending: "wait", failing: "fail", overdue: "fail", kept: "wait" };

function add() {
  const values = { name: "", deployments: "", repository: "", password: "", credentials: "", schedule: "", rehearse: "", retention: "", rate: "" };
  propose({
    title: "Create a backup policy",
    label: "Create",
    method: METHOD,
    text: "Hosts make a local copy, pause the jobs for its last changes, and upload it with restic.",
    fields: () =>
      h(
        "div.fields",
        null,
        field("Name", values, "name", { required: true }),
        field("Deployments", values, "deployments", { required: true, lines: true }),
        field("Repository", values, "repository", { required: true, wide: true, placeholder: "s3:https://s3.example.com/backups" }),
        field("Secret with the password", values, "password", { required: true, note: "With the key password. Keep a copy outside muster." }),
        field("Secret with the login", values, "credentials", { note: `With NAME-\${cluster.name}, each cluster has its own.` }),
        field("Schedule", values, "schedule", { placeholder: "0 3 * * *", note: "As in cron, in UTC." }),
        field("Rehearse a restore", values, "rehearse", { placeholder: "never", note: "As in cron, such as 0 4 * * 0." }),
        field("Upload rate", values, "rate", { placeholder: "no limit" }),
        field("Retention", values, "retention", { wide: true, placeholder: "last=3, daily=7, weekly=4, monthly=6" }),
      ),
    change() {
      const { name, deployments, ...rest } = values;
      const given = Object.entries(rest).flatMap(([key, value]) => (value.trim() ? [[key, value.trim()]] : []));
      const spec = { deployments: list(deployments), ...Object.fromEntries(given) };
      return name && spec.deployments.length && rest.repository && rest.password ? creating("BackupPolicy", name, spec) : null;
    },
  });
}

/** @param {v1.BackupEntry} entry */
function more({ deployment, cluster, host, newest, state: own }) {
  const [title, flags] = [`${deployment} on ${host}`, [deployment, `--cluster=${cluster}`]];
  /** @type {(label: string, method: "Backups/Run" | "Backups/Verify", text: string) => () => void} */
  const request = (label, method, text) => () =>
    perform({
      title: `${label} ${title}`,
      label,
      fields: () => [h("p.dim", null, text), command(muster("backup", method === "Backups/Run" ? "run" : "verify", ...flags))],
      async run() {
        const { items } = await call(method, { resource: resource(`deployments/${deployment}`), cluster, host });
        const rejection = items.find((item) => item.rejection)?.rejection;
        return rejection ? problem(rejection) : h("p", null, "The host has the request. The list will show the result.");
      },
    });
  offer(title, [
    ["List and restore…", "Backups/History", () => location.assign(link(`backups/${deployment}/${cluster}`))],
    own !== "kept" && ["Back up now…", "Backups/Run", request("Back up", "Backups/Run", "The jobs may be paused for up to 30 seconds.")],
    Boolean(newest) && ["Verify…", "Backups/Verify", request("Verify", "Backups/Verify", "The host downloads the newest backup and checks its data.")],
    Boolean(newest) && own !== "kept" && ["Rehearse restore…", "Backups/RehearseBackup", () => rehearseRestore({ deployment, cluster, host })],
  ]);
}

/** @param {v1.BackupEntry} entry */
function detail({ failure, verification: checked, running, verifying, held, connected, warning, suggestion, state: own }) {
  const trouble = failure ?? checked?.failure;
  const notes = [
    running && "A backup was requested.",
    verifying && "A verification was requested.",
    held && "Backups wait until the data is restored or its loss is accepted.",
    own === "kept" ? "No policy keeps it up to date." : !connected && "The host is out of contact.",
    checked?.time && !checked.failure && `Verified ${age(checked.time)} ago.`,
  ];
  return [
    trouble && h("p.fail", null, `${sentence(trouble.text)} ${sentence(trouble.remedy)}`),
    warning && h("p.warn", null, sentence(warning)),
    notes.filter(Boolean).join(" "),
    suggestion && h("p.note", null, sentence(suggestion)),
  ];
}

/** @param {v1.BackupEntry} entry */
function condition({ state: own, warning }) {
  if (own === "ok") return warning ? state("wait", "only the dump") : state("ok", "up to date");
  return state(TONES[own ?? "pending"], own ?? "");
}

/** @type {Column<v1.BackupEntry>[]} */
const BACKUPS = [
  [
    "Deployment",
    ({ deployment, cluster, host }) => [
      h("a", { href: link(`backups/${deployment}/${cluster}`) }, h("b", null, deployment)),
      h("p.note", null, `${cluster}, host ${host}`),
    ],
  ],
  ["State", condition],
  ["Age", ({ newest }) => (newest?.time ? h("span", { title: moment(newest.time) }, age(newest.time)) : "none yet"), "num"],
  [
    "Size",
    ({ newest }) =>
      newest && [Number(newest.size_bytes) > 0 && bytes(newest.size_bytes), newest.mode === "live" && h("p.note.warn", null, "may be inconsistent")],
    "num roomy",
  ],
  ["Uploaded", ({ newest }) => newest && bytes(newest.sent_bytes), "num roomy"],
  ["Detail", detail, "dim text roomy"],
  [
    "Actions",
    (row) => action("More…", "Backups/Run", () => more(row), { class: "small", "aria-label": `Restore, back up or verify ${row.deployment} on ${row.host}` }),
    "right",
  ],
];

/** @type {Column<Objects["backuppolicies"]>[]} */
const POLICIES = [
  ["Policy", ({ meta }) => h("b", null, meta.name)],
  [
    "Repository",
    ({ spec, problem: text, not_backed_up: left = [] }) => [
      spec.backup_policy.repository,
      text && h("p.note.fail", null, text),
      left.length > 0 && h("p.note.warn", null, `Not backed up: ${left.join("; ")}`),
    ],
    "text",
  ],
  [
    "Deployments",
    ({ spec }) => spec.backup_policy.deployments.map((name) => h("p", null, h("a", { href: link("backups", { deployment: name }) }, name))),
    "roomy",
  ],
  [
    "Schedule",
    ({ spec: { backup_policy: own } }) => [
      h("code", null, own.schedule || "0 3 * * *"),
      h("p.note", null, own.time_zone || "UTC"),
      own.rehearse && h("p.note", null, "Rehearsed at ", h("code", null, own.rehearse)),
    ],
    "roomy",
  ],
  ["Retention", ({ spec }) => spec.backup_policy.retention || "default", "text roomy"],
  ["Actions", ({ meta }) => deleteButton("backup policy", "Objects/Delete", meta, { words: ["delete", "backuppolicy", meta.name], needs: METHOD }), "right"],
];

/** One page of the entries that the address names. A mistake in the filter is part of the result. */
async function loadEntries() {
  const [deployment, cluster] = [asked("deployment").trim() || undefined, asked("cluster").trim() || undefined];
  try {
    return { ...(await call("Backups/List", { tenant: app.tenant, deployment, cluster, page_size: PAGE })), error: null };
  } catch (error) {
    if (!(error instanceof ApiError) || error.details.code !== "INVALID_ARGUMENT") throw error;
    return { backups: [], next_page_token: "", error: error.details };
  }
}

export function backups() {
  const button = () => action([icon("plus"), "Create a backup policy"], METHOD, add, { class: "primary" });
  return definePage({
    crumbs: [["Backups"]],
    async load() {
      reloadSoon();
      const [entries, policies] = await Promise.all([loadEntries(), listObjects("backuppolicies")]);
      return { entries, policies };
    },
    view({ entries, policies }) {
      const top = head("Backups", { text: "The newest backup of each deployment on each host.", actions: button() });
      const isFiltered = Boolean(asked("deployment") || asked("cluster"));
      if (!entries.backups.length && !policies.length && !isFiltered) {
        return [top, h("section.card", null, empty("No backups yet.", "A policy has hosts store their volumes in a restic repository.", button()))];
      }
      const all = h("a.button", { href: here({ deployment: null, cluster: null }) }, "Show all");
      const none = isFiltered ? empty("Nothing matches.", all) : empty("No host has data of these policies yet.");
      return [
        top,
        h("div.filters", { role: "search" }, filterField("deployment", "Deployment"), filterField("cluster", "Cluster")),
        entries.error && problem(entries.error),
        card(
          "Newest backups",
          null,
          entries.backups.length ? table(BACKUPS, entries.backups, (row) => `${row.deployment} ${row.cluster} ${row.host}`) : none,
          entries.next_page_token && h("footer.note", null, `These are the first ${PAGE}. Name a cluster to find others; the overview has all that fail.`),
        ),
        card("Policies", null, policies.length ? table(POLICIES, policies, (row) => row.meta.name) : empty("No policies.")),
      ];
    },
  });
}
