// Shows what is wrong, and since when.

import { app, definePage, link, narrow } from "../app.js";
import { h } from "../dom.js";
import { action, card, cells, empty, HEALTH, head, icon, legend, mark, meter } from "../parts/basics.js";
import { causesView } from "../parts/causes.js";
import { feed } from "../parts/events.js";
import { chooser } from "../parts/fields.js";
import { openCluster } from "../parts/list.js";
import { named } from "../parts/world.js";
import { callIfAllowed, isLimited, mayOpen } from "../rights.js";
import { age, clock, count, number, sum } from "../text.js";
import { confirmButton, RESTORED } from "./access/tokens.js";
import { rollBackButton } from "./deployment-actions.js";
import { addHosts } from "./hosts.js";
import { allowButton } from "./infrastructure.js";

/** @import * as v1 from "../v1.js" */

/** Above this number of clusters only those that need attention get a cell. */
export const CELLS_MAX = 2_500;

/** @param {Record<string, number>} counts */
const unhealthy = (counts) => (counts.failing ?? 0) + (counts.lost ?? 0) + (counts.degraded ?? 0);

export const overview = () =>
  definePage({
    crumbs: [["Overview"]],
    load: async () => ({ recent: await callIfAllowed("Events/List", { tenant: app.tenant, operator: "*", page_size: 5 }) }),
    view: ({ recent }) => app.summary && view(app.summary, recent?.events),
  });

/**
 * @param {v1.FleetSummary} summary
 * @param {v1.Event[]} [events]
 */
function view(summary, events) {
  const [total, bad] = [sum(summary.clusters), unhealthy(summary.clusters)];
  const working = total - (summary.clusters.idle ?? 0);
  const { updating } = summary.clusters;
  const all = total === 1 ? "The cluster is healthy" : `All ${number(total)} clusters are healthy`;
  const calm = working === total ? all : `${number(working)} of ${count(total, "cluster")} in service`;
  const fine = updating ? `Jobs are changing on ${count(updating, "cluster")}` : calm;
  const title = total === 0 ? "No clusters yet" : bad ? `${number(bad)} of ${count(total, "cluster")} ${bad === 1 ? "is" : "are"} not healthy` : fine;
  const running = Number(summary.jobs.running) + Number(summary.jobs.running_earlier ?? 0);
  const text = `${number(summary.hosts_connected)} of ${count(summary.hosts, "host")} in contact. ${number(running)} of ${count(summary.jobs.total, "job")} running.`;
  const actions = [action("Add hosts", "Hosts/Apply", addHosts), action([icon("plus"), "Deploy"], "Deployments/Deploy", link("catalog"), { class: "primary" })];
  return [
    head(title, { text, actions }),
    h(
      "div.split.even",
      null,
      card(
        "Problems",
        summary.problems_total > 0 && h("span.dim", null, `${summary.problems_total}, grouped by cause`),
        summary.problems.length ? h("ul.problems.capped", { "data-steady": true }, summary.problems.map(problemItem)) : empty("Nothing needs attention."),
      ),
      h(
        "div.stack",
        null,
        card(
          "Updates",
          summary.updates.length > 2 && h("span.dim", null, summary.updates.length),
          summary.updates.length ? h("div.updates.capped", null, summary.updates.map(update)) : h("p.pad.dim", null, "No update is under way."),
        ),
        events &&
          card(
            "Recent changes",
            h("a.end.note", { href: link("activity") }, "All activity"),
            events.length ? feed(events.slice(0, 5), true) : h("p.pad.dim", null, "No recent changes."),
          ),
      ),
    ),
    fleet(summary, total),
  ];
}

/** @param {v1.Problem} problem */
export const sharedLabels = (problem) => problem.shared.map(({ label }) => [h("code.label", null, label), " "]);

/** The label and address of the page that helps with a problem. @param {v1.Problem} problem @returns {[string, string]} */
export function pageOf(problem) {
  const [kind, name] = problem.id.split("/");
  if (problem.id === RESTORED) return ["Access", link("access")];
  if (kind === "control") return ["Nodes", link("control-plane")];
  if (kind === "gitsources") return ["Source", link(`gitsources/${name}`)];
  if (kind === "data" || kind === "restore" || kind === "copies") return ["Volumes", link("volumes", { deployment: name })];
  if (kind === "backuppolicies") return ["Backups", link("backups", { deployment: problem.deployment })];
  if (problem.deployment) return ["Rollout", link(`deployments/${problem.deployment}`)];
  if (problem.id === "approval/expired") return ["Hosts", link("hosts", { health: "lost,idle" })];
  if (kind === "theft") return ["Secrets", link("secrets")];
  if (kind === "hosts") return ["Hosts", link("hosts", { health: "lost,degraded" })];
  if (kind === "approval") return ["Hosts", link("hosts", { health: "idle" })];
  if (kind === "routes") return ["Routes", link("routes")];
  if (kind === "providers") return ["Access", link("access")];
  if (kind === "notifiers") return ["Notifiers", link("notifiers")];
  if (kind === "tasks") return ["Task", link(`tasks/${name}`)];
  if (kind === "databases") return ["Database", link(`databases/${name}`)];
  if (kind === "operations") return ["Operation", link(`operations/${name}`)];
  return ["Clusters", link("clusters", { problem: problem.id })];
}

/** @param {v1.Problem} problem */
export function problemItem(problem) {
  const [label, href] = pageOf(problem);
  const { since } = problem;
  const isHere = href === link(app.path.join("/"));
  return h(
    "li",
    { key: problem.id },
    mark(HEALTH[problem.health].tone, HEALTH[problem.health].word),
    h(
      "div",
      null,
      isHere ? h("b", null, problem.title) : h("a", { href }, h("b", null, problem.title)),
      h("p.clamp", null, problem.shown_text ?? problem.text),
      problem.shared.length > 0 && h("p", null, "All have ", sharedLabels(problem)),
      !problem.id.startsWith("control/") && causesView(problem),
    ),
    h("div.since", null, since ? [h("span.num", null, age(since)), h("p", null, h("time", null, `since ${clock(since).split(",")[0]}`))] : null),
    confirmButton(problem) || allowButton(problem) || rollBackButton(problem) || (!isHere && h("a.button.small", { href }, label)),
  );
}

/** @param {v1.UpdateProgress} own */
function update({ deployment, from_version, to_version, phase, wave, waves, clusters, awaits_approval }) {
  const failing = (clusters.failing ?? 0) + (clusters.degraded ?? 0);
  const position = waves ? `Wave ${Math.max(wave, 1)} of ${waves}` : "Not complete";
  const stage = { PAUSED: awaits_approval ? "Needs approval" : "Paused", HELD: "Failed" }[String(phase)] ?? position;
  return h(
    "div.pad.progress",
    { key: deployment },
    h(
      "p.row",
      null,
      h("a", { href: link(`deployments/${deployment}`) }, h("b", null, deployment)),
      h("span.dim.cut", null, from_version === to_version ? "new settings" : `${from_version} → ${to_version}`),
      h("span.end.num", null, number(clusters.healthy), h("span.dim", null, ` of ${number(sum(clusters))}`)),
    ),
    meter(
      [
        ["busy", clusters.healthy],
        ["part", clusters.updating],
        ["fail", failing],
      ],
      sum(clusters),
    ),
    h(
      "p.note",
      null,
      `${stage}. ${number(clusters.updating)} updating, `,
      failing > 0 && h("span.fail", null, `${number(failing)} failing, `),
      `${number(clusters.idle)} waiting`,
    ),
  );
}

/** @param {v1.ClusterGroup} group */
function namedCells({ names, cells: letters }) {
  /** @param {number} at */
  const health = (at) => Object.keys(HEALTH).find((word) => word[0] === letters[at]) ?? "idle";
  return h(
    "div.named",
    null,
    names.map((name, at) => named(name, health(at), link(`clusters/${name}`))),
  );
}

/**
 * @param {v1.FleetSummary} summary
 * @param {number} total
 */
function fleet({ groups, group_by, group_keys, clusters, hosts, kinds }, total) {
  if (!total && isLimited()) return card("Fleet", null, empty("No cluster is within your limit."));
  if (!total) {
    const next = hosts ? h("a.button", { href: link("clusters") }, "Create a cluster") : action("Add hosts", "Hosts/Apply", addHosts);
    return card(
      "Fleet",
      null,
      empty("Deployments run on clusters of hosts.", hosts ? "Put the hosts into a cluster." : "Start an agent on a machine first.", next),
    );
  }
  const keys = Object.fromEntries([...new Set([...group_keys, group_by])].filter(Boolean).map((key) => [key, `by ${key}`]));
  /** @param {v1.ClusterGroup} group */
  const group = (group) =>
    h(
      "section",
      { key: group.selector },
      h(
        "h3",
        null,
        h("a.cut", { href: link("clusters", { selector: group.selector }) }, group.name),
        h("span", null, number(group.cells.length)),
        unhealthy(group.counts) > 0 && h("span.end.num", null, `${number(unhealthy(group.counts))} not healthy`),
      ),
      group.names?.length ? namedCells(group) : cells(group, { isLarge: total > CELLS_MAX, pick: openCluster({ selector: group.selector }) }),
    );
  const grouping = Object.keys(keys).length > 0 && chooser("Group by", { ...keys, "-": "not grouped" }, group_by || "-", (by) => narrow({ by }));
  return card(
    "Fleet",
    [
      grouping,
      kinds?.includes("sites") && mayOpen(link("sites")) && h("a.note.link", { href: link("sites") }, "World map"),
      legend(clusters, (health) => link("clusters", { health })),
    ],
    h("div.map", { class: groups.length === 1 && "single" }, groups.map(group)),
  );
}
