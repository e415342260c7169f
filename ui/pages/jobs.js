// The jobs, one job, and the volumes.

import { call, now } from "../api.js";
import { app, definePage, link, reloadSoon, resource } from "../app.js";
import { h } from "../dom.js";
import { action, card, empty, facts, head, pill } from "../parts/basics.js";
import { eventsView, loadEvents } from "../parts/events.js";
import { withImageNames } from "../parts/image.js";
import { LastLines } from "../parts/last-lines.js";
import { failureText, listView, loadList, otherVersions } from "../parts/list.js";
import { Log } from "../parts/log.js";
import { propose, step } from "../parts/plan.js";
import { askedPod, isChart, Pods } from "../parts/pods.js";
import { UsageHistory } from "../parts/usage/history.js";
import { may } from "../rights.js";
import { bytes, clock, count, muster, pairs } from "../text.js";
import { terminalButton } from "./terminal.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */

export const jobs = () =>
  definePage({
    crumbs: [["Jobs"]],
    load: () => loadList("jobs"),
    view: (data) => [
      head("Jobs"),
      listView(data, {
        none: empty("No jobs yet.", "Each deployment has jobs on its clusters.", h("a.button", { href: link("catalog") }, "Open the catalog")),
      }),
    ],
  });

/** @param {string} name */
export function job(name) {
  const [log, own] = [new Log(), resource(`jobs/${name}`)];
  const [deployment, cluster] = name.split("/");
  const lastLines = new LastLines();
  const usage = new UsageHistory(own, "limit");
  const pods = new Pods();
  const retry = () =>
    propose({
      title: `Retry ${name}`,
      label: "Retry",
      method: "Jobs/Retry",
      text: "A failed or waiting job is tried again now.",
      change: () => ({ calls: [step("Jobs/Retry", { resource: own })], command: muster("retry", "job", name) }),
    });
  const restart = () =>
    propose({
      title: `Restart ${name}`,
      label: "Restart",
      method: "Jobs/Restart",
      text: "It restarts at once, on the same host and with the same data and version.",
      change: () => ({ calls: [step("Jobs/Restart", { resource: own })], command: muster("restart", name) }),
    });
  return definePage({
    crumbs: [["Jobs", "jobs"], [name]],
    async load() {
      reloadSoon();
      const [found, { rows }, events] = await Promise.all([
        call("Jobs/Get", { resource: own }),
        call("Fleet/List", { tenant: app.tenant, kind: "jobs", deployment, cluster, search: name }),
        may("Events/List") && loadEvents({ resources: [own], page_size: 20 }),
      ]);
      return { found, row: rows.find((row) => row.name === name), events };
    },
    view({ found, row, events }) {
      const [copy, { version, driver, image, limits }] = [found.placements.at(-1), found.workload];
      const [other] = row ? otherVersions(row) : [];
      const running = copy?.current?.image || image;
      const last = found.last_failure;
      /** @type {(own: typeof limits) => string} */
      const amounts = (own) =>
        [own.cpu_millis && `${own.cpu_millis / 1_000} CPUs`, own.memory_bytes && bytes(own.memory_bytes)].filter(Boolean).join(", ") || "none";
      const pod = askedPod();
      log.show({ job: name, pod });
      lastLines.isSettled = row?.health === "healthy";
      lastLines.show({ jobs: name, limit: 1 });
      /** @type {(kind: string, own?: string) => import("../dom.js").Child} */
      const reference = (kind, target) => target && h("a", { href: link(`${kind}/${target}`) }, target);
      return [
        head(name, {
          pills: row && pill(row.health, row.state),
          text: row?.detail,
          actions: [
            !isChart(found) && terminalButton(found),
            found.active && copy && action("Restart…", "Jobs/Restart", restart),
            action("Retry…", "Jobs/Retry", retry),
          ],
        }),
        card(
          "Facts",
          null,
          facts([
            ["Deployment", reference("deployments", deployment)],
            ["Cluster", reference("clusters", cluster)],
            ["Host", reference("hosts", copy?.host)],
            ["Version", [`${other ?? version} (${driver})`, other && h("span.warn", null, `, not ${version}`)]],
            ["Image", h("span", { title: running }, withImageNames(running))],
            ["Limits", amounts(limits)],
            ["Reserved", amounts(found.reserved ?? limits)],
            ["Endpoints", pairs(copy?.endpoints ?? {}).join(", ")],
            ["Restarts", String(copy?.current?.restarts ?? 0)],
            ["Last reason", last && `${failureText(last)}: ${last.text}`],
            ["Recurring", last?.since && Date.parse(last.recurring_until ?? "") > now() && `${count(last.count, "failure")} since ${clock(last.since)}`],
          ]),
        ),
        lastLines.failures().length > 0 && card("Last failure", null, lastLines.view()),
        isChart(found) && card("Pods", null, pods.view(found, name)),
        card(pod ? `Log of ${[pod.pod, pod.container, pod.previous && "previous run"].filter(Boolean).join(", ")}` : "Log", null, [
          pod && pods.choices(),
          log.view(),
        ]),
        usage.view(),
        events && eventsView(events),
      ];
    },
  });
}

/** @param {v1.FleetRow} row */
const remove = ({ name, host, resource: own }) =>
  propose({
    title: `Delete ${name} on ${host}`,
    label: "Delete",
    method: "Volumes/Delete",
    name,
    destroys: () => true,
    change: () => ({ calls: [step("Volumes/Delete", { resource: own, host })], command: muster("volume", "delete", name, `--host=${host}`) }),
  });

/** @param {v1.FleetRow} row */
const accept = ({ name, host, deployment, state, resource: own }) =>
  propose({
    title: `Accept the loss of ${name}`,
    label: "Accept the loss",
    method: "Volumes/AcceptLoss",
    name: deployment,
    destroys: () => true,
    text: `Its job ${["lost", "awaiting data"].includes(state) ? "starts" : "continues"} without the data, and backups resume. If it has a backup, restore that instead.`,
    change: () => ({ calls: [step("Volumes/AcceptLoss", { resource: own, host })], command: muster("volume", "accept-loss", name, `--host=${host}`) }),
  });

/** @param {v1.FleetRow} row Data that a restore has set aside. */
const returnTo = ({ name, host, deployment, resource: own }) =>
  propose({
    title: `Return to ${name}`,
    label: "Return",
    method: "Volumes/Use",
    name: deployment,
    destroys: () => true,
    text: "The jobs stop, and start on the data from before the restore. The present data is kept.",
    done: "The exchange has begun. The volumes show its progress.",
    change: () => ({ calls: [step("Volumes/Use", { resource: own, host })], command: muster("volume", "use", name, `--host=${host}`) }),
  });

/** @param {v1.FleetRow} row */
const cancel = ({ host, deployment, cluster }) =>
  propose({
    title: `Cancel the restore of ${deployment} on ${host}`,
    label: "Cancel the restore",
    method: "Volumes/Restore",
    text: "The jobs continue on their earlier data. Data that was lost stays lost.",
    change: () => ({
      calls: [step("Volumes/Restore", { resource: resource(`deployments/${deployment}`), cluster, host, cancel: true })],
      command: muster("volume", "restore", `${deployment}/${cluster}`, `--host=${host}`, "--cancel"),
    }),
  });

/**
 * @param {v1.FleetRow} row
 * @param {boolean} [leadsToBackups] False on the page that lists them.
 */
export function volumeActions(row, leadsToBackups = true) {
  const small = { class: "small" };
  const backups = leadsToBackups && action("Restore…", "Volumes/Restore", link(`backups/${row.deployment}/${row.cluster}`), small);
  const isKept = /\/replaced-\d+-/.test(row.name);
  const all =
    row.state === "restoring"
      ? [row.health === "failing" && backups, action("Cancel…", "Volumes/Restore", () => cancel(row), small)]
      : row.health === "idle"
        ? [isKept && action("Return to it…", "Volumes/Use", () => returnTo(row), small), action("Delete…", "Volumes/Delete", () => remove(row), small)]
        : [backups, row.health === "failing" && action("Accept the loss…", "Volumes/AcceptLoss", () => accept(row), small)];
  return h("span.buttons", null, all);
}

export function volumes() {
  /** @type {Column<v1.FleetRow>[]} */
  const more = [["Actions", (row) => volumeActions(row), "right"]];
  return definePage({
    crumbs: [["Volumes"]],
    load: () => loadList("volumes"),
    view: (data) => [
      head("Volumes", { text: "Data that outlives its job. A volume is on one host." }),
      listView(data, { more, none: empty("No volumes yet.", "A volume appears when a job stores data.") }),
    ],
  });
}
