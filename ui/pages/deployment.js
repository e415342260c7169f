// The list of deployments, and one deployment: how far its update is, why it fails, and its history.

import { call } from "../api.js";
import { app, asked, definePage, link, reloadSoon, resource } from "../app.js";
import { h } from "../dom.js";
import { action, afterLoading, card, cells, diff, empty, facts, HEALTH, head, icon, legend, mark, pill, table, tabs } from "../parts/basics.js";
import { sections } from "../parts/events.js";
import { LastLines } from "../parts/last-lines.js";
import { listView, loadList, loadRow, openCluster, otherVersions, RESTARTS } from "../parts/list.js";
import { authorLink, resourceLink } from "../parts/names.js";
import { servicesView } from "../parts/services.js";
import { hasFailed, resultsView, targetParts, targetsText, targetsView } from "../parts/targets.js";
import { UsageHistory } from "../parts/usage/history.js";
import { isLimited, may } from "../rights.js";
import { author, clock, count, defused, duration, number, sentence, sourceOf, span, sum } from "../text.js";
import { fileChangesButton, more, pause, promote, retry, rollBack, rollBackButton } from "./deployment-actions.js";
import { pin, pinsView } from "./deployment-pins.js";
import { managedNotice } from "./git/managed.js";
import { allowButton } from "./infrastructure.js";
import { CELLS_MAX, sharedLabels } from "./overview.js";
import { loadRehearsals, rehearsalsView } from "./rehearsals.js";
import { siteValues } from "./site-values.js";

/** @import * as v1 from "../v1.js" */
/** @import {Child} from "../dom.js" */
/** @import {Column} from "../parts/basics.js" */
/** @import {Filter} from "../parts/list.js" */
/** @import {TargetList} from "../parts/targets.js" */

const TABS = ["rollout", "clusters", "jobs", "volumes", "logs", "manifest", "activity"];

/** This many problems of jobs show last lines, beside a halted update. */
const PROBLEMS_WITH_LINES = 3;

/** @param {v1.Problem} problem */
const isHalt = (problem) => /^(held|paused)\//.test(problem.id);

/** @param {v1.Deployment} found */
const isStack = ({ meta }) => "muster/compose" in meta.annotations;

export function deployments() {
  const deploy = () => action([icon("plus"), "Deploy"], "Deployments/Deploy", link("catalog"), { class: "primary" });
  const none = () => empty("Nothing is deployed yet.", "Choose a package from the catalog, or deploy an image.", deploy());
  return definePage({
    crumbs: [["Deployments"]],
    load: () => loadList("deployments"),
    view: (list) => [head("Deployments", { actions: deploy() }), listView(list, { none: none() })],
  });
}

/** @param {string} name */
export function deployment(name) {
  const parts = sections("deployment", name);
  const lastLines = Array.from({ length: PROBLEMS_WITH_LINES + 1 }, () => new LastLines());
  const migrations = targetParts(resource(`deployments/${name}`));
  const usage = new UsageHistory(resource(`deployments/${name}`), "limit");
  const managed = managedNotice();
  return definePage({
    crumbs: [["Deployments", "deployments"], [name]],
    async load() {
      const [tab, own] = [asked("tab"), { resource: resource(`deployments/${name}`) }];
      const [found, report, row, part, targets, rehearsals] = await Promise.all([
        call("Deployments/Get", own),
        call("Fleet/GetRollout", own),
        loadRow("deployments", { deployment: name }),
        parts.load(tab),
        tab || !may("Tasks/ListTargets") ? null : migrations.load(),
        tab ? null : loadRehearsals(name),
      ]);
      if (report.problems.length) reloadSoon();
      return { found, report, row, tab, part, targets, rehearsals };
    },
    view({ found, report, row, tab, part, targets, rehearsals }) {
      const runs = migrations.runs(targets);
      if (runs) parts.log.show(null);
      if (tab || runs) for (const own of lastLines) own.show(null);
      const content = tab
        ? parts.view(tab, part)
        : runs || [
            services(found, report),
            pinsView(found),
            rollout(found, report, parts.log, lastLines, targets?.list),
            rehearsalsView(name, rehearsals),
            usage.view(),
          ];
      return [header(found, report, row), managed(found.meta), tabs(TABS), content];
    },
  });
}

/**
 * @param {v1.Deployment} found
 * @param {v1.RolloutReport} report
 * @param {v1.FleetRow | undefined} row
 */
function header(found, report, row) {
  const { progress, generations } = report;
  const { spec, note, meta, rollout: update } = found;
  const version = progress.from_version === spec.version ? `${spec.package}@${spec.version}` : `${progress.from_version} → ${spec.version}`;
  const isHalted = update?.phase === "PAUSED" || update?.phase === "HELD";
  const word = { PAUSED: update?.awaits_approval ? "needs approval" : "paused", HELD: "update failed" }[String(update?.phase)] ?? row?.state;
  // The cluster on which a held update failed runs the version before again.
  const failing = update?.phase === "HELD" ? 0 : progress.clusters.failing;
  const { degraded } = progress.clusters;
  const running = row ? otherVersions(row) : [];
  return head(meta.name, {
    pills: [
      row && pill(word === "updating" ? "updating" : row.health, word),
      failing > 0 && pill("failing", `${number(failing)} failing`),
      degraded > 0 && pill("degraded", `${number(degraded)} degraded`),
    ],
    text: [
      running.length > 0 && ["Runs ", h("b", null, running.join(", ")), h("br")],
      h("a", { href: link(`catalog/${spec.package}@${spec.version}`) }, h("b", null, version)),
      spec.profile && `, profile ${spec.profile}`,
      note && [", applied by ", authorLink(note.by), ` at ${clock(note.at)}`],
      " for ",
      targetsText(spec.targets),
    ],
    actions: [
      generations.length > 1 && action([icon("back"), "Roll back…"], "Deployments/Rollback", () => rollBack(found, report)),
      action("Pin or roll back one cluster…", "Deployments/Pin", () => pin(found, report)),
      update?.awaits_approval
        ? action("Promote…", "Deployments/Promote", () => promote(found), { class: "primary" })
        : update && action(isHalted ? "Resume update…" : [icon("pause"), "Pause update…"], "Deployments/PauseRollout", () => pause(found, !isHalted)),
      action("Edit", "Deployments/Deploy", link(`${isStack(found) ? "compose" : "edit"}/${meta.name}`), { class: update?.awaits_approval ? "" : "primary" }),
      action(icon("more"), "Deployments/Apply", () => more(found), { class: "square", "aria-label": "Restart, stop, scale or delete" }),
    ],
  });
}

/**
 * A control node of the release before names no services.
 * @param {v1.Deployment} found
 * @param {v1.RolloutReport} report
 */
function services({ meta: { name } }, { services: all = [], site_values: variables = {} }) {
  const open = afterLoading(() => siteValues(name, variables));
  const button = Object.keys(variables).length > 0 && action("Values of one site…", "Clusters/Apply", open, { class: "small end" });
  return all.length > 0 && card("Services", button, servicesView(name, all));
}

/**
 * The output for each problem: the last lines of its failure. The live log may be that of a later start or of the version
 * before, so it only stands in for them.
 * @param {v1.Deployment} found
 * @param {v1.Problem[]} problems
 * @param {import("../parts/log.js").Log} log
 * @param {LastLines[]} lastLines
 */
function outputs({ meta, rollout: update }, problems, log, [ofUpdate, ...ofJobs]) {
  /** @type {Map<v1.Problem, Child>} */
  const views = new Map();
  /** @type {Parameters<typeof log.show>[0]} */
  let live = null;
  /** @type {(problem: v1.Problem, scope: {job: string} | {cluster: string}) => void} */
  const standIn = (problem, scope) => {
    if (live) return;
    live = { deployment: meta.name, ...scope, copies: 3, tail_lines: 40 };
    views.set(problem, () => [h("p.pad.note", null, "No last lines of this failure have arrived. This is the present log:"), log.view({ isShort: true })]);
  };
  const withJobs = problems.filter((problem) => problem.examples.at(0)?.resource.split("/")[2] === "jobs");
  let showsUpdate = false;
  for (const [at, own] of ofJobs.entries()) {
    const [problem, job] = [withJobs[at], withJobs.at(at)?.examples[0]];
    own.show(job && { jobs: job.name, limit: 1 });
    if (!job || own.isLoading()) continue;
    const newest = own.failures().find(({ reason, version }) => reason === problem.reason && version === job.version);
    if (newest) views.set(problem, own.view());
    else standIn(problem, { job: job.name });
    showsUpdate ||= newest?.generation === meta.generation;
  }
  const halt = showsUpdate ? undefined : problems.find(isHalt);
  const cluster = /^cluster ([a-z0-9-]+):/.exec(update?.reason ?? "")?.[1];
  ofUpdate.show(halt && { jobs: meta.name, newest_spec: true });
  if (halt) views.set(halt, ofUpdate.view());
  if (halt && cluster && !ofUpdate.isLoading() && !ofUpdate.failures().length) standIn(halt, { cluster });
  log.show(live);
  return views;
}

/**
 * @param {v1.Deployment} found
 * @param {v1.RolloutReport} report
 * @param {import("../parts/log.js").Log} log
 * @param {LastLines[]} lastLines
 * @param {TargetList | undefined} targets Those of its migrations.
 */
function rollout(found, { progress, waves, problems, generations }, log, lastLines, targets) {
  const [name, total] = [found.meta.name, sum(progress.clusters)];
  const title = `${number(progress.clusters.healthy)} of ${count(total, "cluster")} ${found.rollout ? "updated" : progress.clusters.degraded ? "healthy" : "running"}`;
  const isHeld = found.rollout?.phase === "HELD";
  /** @type {Record<string, string>} */
  const before = isHeld ? { idle: "on the version before", failing: "failed" } : { idle: waves.some((own) => own.result) ? "not reached" : "waiting" };
  const words = found.rollout && { healthy: `on generation ${found.meta.generation}`, ...before };
  // The list of clusters has their present health, which these words are not about.
  const unlisted = isHeld ? ["healthy", "idle", "failing"] : ["healthy", "idle"];
  const logs = outputs(found, problems, log, lastLines);
  /** @param {string[]} names */
  const links = (names) =>
    names.length > 0 &&
    h(
      "span.row.wrap",
      null,
      names.slice(0, 20).map((other) => h("a", { href: link(`deployments/${other}`) }, other)),
    );
  return [
    card(
      title,
      legend(
        progress.clusters,
        (health) => link(`deployments/${name}`, { tab: "clusters", health: found.rollout && unlisted.includes(health) ? "" : health }),
        words,
      ),
      total
        ? h(
            "ol.waves",
            null,
            waves.map((report) => wave(found, report, total)),
          )
        : empty("No cluster matches.", "Label a cluster, or edit the targets."),
    ),
    targets && !targets.isEmpty && migrationsView(found, targets),
    h(
      "div.split",
      null,
      h(
        "div.stack",
        null,
        problems.map((problem) => failure(found, problem, logs.get(problem))),
        card(
          "Status",
          null,
          facts([
            ["Newest change", verdict(found)],
            ["Jobs", found.status.shown_text ?? found.status.text],
            ["Downloads", downloads(found)],
            ["Progress deadline", found.spec.strategy.progress_deadline_ms && span(found.spec.strategy.progress_deadline_ms)],
            ["Copy before an update", found.spec.strategy.before_update],
            ["Before an update", found.spec.strategy.rehearse && "Each cluster rehearses it."],
            ["After a failure", found.spec.strategy.on_failure === "pause" ? "The update pauses." : "The update is rolled back."],
            ["Requires", links(Object.values(found.requires))],
            ["Required by", links(found.required_by)],
          ]),
        ),
      ),
      card(
        "History",
        null,
        h(
          "ol.history",
          null,
          generations.map((own, at) => generation(found, own, at)),
        ),
      ),
    ),
  ];
}

/**
 * The answer that `--wait` gives too.
 * @param {v1.Deployment} found
 */
function verdict({ progress }) {
  const { state, reason, text } = progress?.verdict ?? {};
  // The update may have halted on a cluster that the reader does not see.
  if (isLimited() && reason === "waiting") return sentence(text ?? "");
  const absent = progress?.absent_total ? `, except on ${count(progress.absent_total, "cluster")} fully or partly out of contact` : "";
  const words = { done: `It runs${absent}.`, working: "It is on its way.", needs_person: "It needs an operator.", failed: "It has failed." };
  return state && [h("b", null, words[state]), state !== "done" && ` ${sentence(text ?? "")}`];
}

/** @param {v1.Deployment} found */
function downloads({ progress }) {
  const shown = Object.entries(progress?.downloads ?? {}).slice(0, 5);
  const more = (progress?.downloads_total ?? 0) - shown.length;
  const lines = shown.map(([cluster, { text }]) => h("div", null, h("a", { href: link(`clusters/${cluster}`) }, cluster), `: ${text}`));
  return shown.length > 0 && [lines, more > 0 && h("div.dim", null, `and ${number(more)} more`)];
}

/**
 * @param {v1.Deployment} found
 * @param {TargetList} targets
 */
function migrationsView(found, { page, results }) {
  const failed = results.filter(hasFailed);
  const again = failed.length > 0 && action("Retry…", "Deployments/Retry", () => retry(found), { class: "small end" });
  return card("Migrations", again, resultsView(failed), targetsView(page, "Migration"));
}

/**
 * @param {v1.Deployment} found
 * @param {v1.WaveReport} own
 * @param {number} total
 */
function wave({ meta, rollout: update }, { number: position, clusters, began_at, soak_ms, result, needs_approval }, total) {
  const { counts } = clusters;
  const isCurrent = update?.wave === position && began_at;
  const worst = Object.keys(HEALTH).find((health) => counts[health] && (health !== "lost" || sum(counts) === counts.lost)) ?? "idle";
  const health = result === "failed" ? "failing" : worst;
  const soak =
    isCurrent && update.soaks_until
      ? `Soaks until ${clock(update.soaks_until)}`
      : soak_ms > 0 && !result && !(update && update.wave > position) && `Then a soak of ${duration(soak_ms)}`;
  /** @type {Filter} */
  const filter = { kind: "targets", deployment: meta.name, wave: position };
  return h(
    "li",
    { key: position, "aria-current": isCurrent && "step" },
    mark(HEALTH[health].tone, HEALTH[health].word),
    h(
      "div",
      null,
      h(
        "h3",
        null,
        h(
          "a",
          { href: link(`deployments/${meta.name}`, { tab: "clusters", wave: position }) },
          position ? `Wave ${position}` : clusters.name === "pinned" ? "Pinned" : "All clusters",
        ),
        position > 0 && h("span", null, ` ${clusters.name}`),
      ),
      h("p.note", null, count(sum(counts), "cluster"), result ? `, ${result}` : began_at ? `, since ${clock(began_at)}` : position > 0 && ", expected"),
      soak && h("p.note", null, soak),
      needs_approval && !result && h("p.note", null, isCurrent && update.awaits_approval ? "Waits for approval" : "Then an approval"),
    ),
    cells(clusters, { isLarge: total > CELLS_MAX, healthy: update ? "new" : "", pick: openCluster(filter) }),
  );
}

/**
 * @param {v1.Deployment} found
 * @param {v1.Problem} problem
 * @param {Child} log
 */
function failure(found, problem, log) {
  const compared =
    problem.shared.length > 0 &&
    `${number(problem.shared[0].healthy)} of the ${count(problem.compared, "healthy cluster")} with this version ${problem.shared[0].healthy === 1 ? "has" : "have"} it.`;
  /** @type {Column<v1.FleetRow>[]} */
  const columns = [
    problem.examples.every((row) => row.resource.split("/")[2] === "jobs")
      ? ["Job", (row) => h("a", { href: link(`jobs/${row.name}`) }, h("b", null, row.name.slice(found.meta.name.length + 1)))]
      : ["Resource", (row) => resourceLink(row.resource.replace(/\/deployments\/[^/]+\/clusters\//, "/clusters/"))],
    ["Host", (row) => row.host, "dim roomy"],
    ...(problem.examples.some((row) => row.restarts) ? [RESTARTS] : []),
    ["Since", (row) => clock(row.since), "dim right"],
  ];
  return h(
    "section.card",
    { key: problem.id },
    h(
      "header",
      null,
      mark(HEALTH[problem.health].tone),
      h("h2", null, problem.title),
      h(
        "div.row.end",
        null,
        h("a.button.small", { href: link(`deployments/${found.meta.name}`, { tab: "logs" }) }, "All logs"),
        allowButton(problem),
        rollBackButton(problem),
        problem.reason &&
          problem.examples.some((row) => row.state !== "running") &&
          action("Retry now…", "Deployments/Retry", () => retry(found), { class: "small" }),
      ),
    ),
    facts([
      ["Reason", h("code", null, problem.reason && h("span.fail", null, `${problem.reason} `), problem.shown_text ?? problem.text)],
      ["In common", compared && [sharedLabels(problem), h("span.dim", null, compared)]],
      [
        "Effect",
        problem.cases > 0 &&
          h(
            "a",
            { href: link("jobs", { deployment: app.path[1], problem: problem.id }) },
            `${count(problem.cases, "job")} on ${count(problem.clusters, "cluster")}`,
          ),
      ],
    ]),
    problem.examples.length > 0 && table(columns, problem.examples, (row) => row.name),
    log,
  );
}

/** @type {(found: v1.Deployment, own: v1.Generation, at: number) => Child} */
const generation = (found, { generation: own, package: version, summary, note, result, changes }, at) =>
  h(
    "li",
    { key: own },
    h("span.generation", { class: at === 0 && "new" }, own),
    h(
      "div",
      null,
      h(
        "p.row.wrap",
        null,
        h("b", null, summary ?? version.split("@")[1]),
        h("span", { class: result === "failed" ? "fail" : "dim" }, result),
        note && h("time.end.note", null, !sourceOf(note.by) && `${author(note.by)}, `, clock(note.at)),
      ),
      summary && h("p.note", null, version.split("@")[1]),
      note && sourceOf(note.by) && h("p.note", null, "Commit ", authorLink(note.by)),
      note?.reason && h("p.note", null, `“${defused(note.reason)}”`),
      note?.ran_at
        ? h("p.note", null, `Ran on all clusters after ${duration(Date.parse(note.ran_at) - Date.parse(note.at))}`)
        : note?.failure && h("p.note.clamp", null, note.shown_failure ?? note.failure),
      at < 2 ? diff(changes, 6) : changes.length > 0 && h("details", null, h("summary.note", null, count(changes.length, "change")), diff(changes, 50)),
      summary && changes.length > 0 && h("p.after", null, fileChangesButton(found, own)),
    ),
  );
