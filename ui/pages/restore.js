// All backups of a deployment on one cluster, and their way back into its volumes.

import { call, details } from "../api.js";
import { app, definePage, link, resource } from "../app.js";
import { h } from "../dom.js";
import { action, card, empty, facts, head, problem, table } from "../parts/basics.js";
import { field, tick } from "../parts/fields.js";
import { listView, loadList } from "../parts/list.js";
import { propose, step } from "../parts/plan.js";
import { obstacle } from "../rights.js";
import { age, bytes, moment, muster, sentence, some } from "../text.js";
import { volumeActions } from "./jobs.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure} from "../api.js" */
/** @import {Column} from "../parts/basics.js" */

/**
 * @param {string} deployment
 * @param {string} cluster
 * @param {v1.VolumeBackup} backup
 */
function restore(deployment, cluster, { id, time, mode, before_update: isLocal, host: author }) {
  const values = { host: isLocal ? author : "", allow_newer: false, dump: false };
  propose({
    title: `Restore ${deployment} on ${cluster}`,
    label: "Restore",
    method: "Volumes/Restore",
    name: deployment,
    text: "The jobs stop once the backup is on the host, and then start on its data. The present data is kept in volumes named replaced-….",
    done: "The restore has begun. The volumes show its progress.",
    fields: () => [
      field("Host", values, "host", { placeholder: "The one that has the volumes" }),
      tick("Even if a newer version wrote the backup", values, "allow_newer"),
      mode !== "live" && !isLocal && tick("Load the dump in place of the files", values, "dump"),
    ],
    async change() {
      const request = { resource: resource(`deployments/${deployment}`), cluster, backup: id, ...values };
      const { host, volumes } = await call("Volumes/Restore", { ...request, validate_only: true });
      const view = facts([
        ["Backup", time ? `${id}, from ${moment(time)}` : id],
        ["Goes back by", time && age(time)],
        ["Replaces", `${some(volumes, volumes.length, 20)} on ${host}`],
      ]);
      const flags = [`--backup=${id}`, `--host=${host}`, values.allow_newer && "--allow-newer", values.dump && "--dump"];
      return {
        calls: [step("Volumes/Restore", { ...request, host })],
        command: muster("volume", "restore", `${deployment}/${cluster}`, ...flags),
        preview: { view, stakes: [host, volumes], isGrave: true },
      };
    },
  });
}

/** @param {string} path `DEPLOYMENT/CLUSTER`. */
export function siteBackups(path) {
  const [deployment, cluster = ""] = path.split("/");
  /** @type {{newest?: string, history?: v1.BackupHistory, error?: Failure}} */
  let listing = {};

  /**
   * A host reads the repository for it, so it is not repeated at each revision, and the page does not wait for it.
   * @param {string} newest
   */
  async function list(newest) {
    const own = { newest, history: listing.history };
    listing = own;
    app.draw();
    await call("Backups/History", { resource: resource(`deployments/${deployment}`), cluster }).then(
      (history) => Object.assign(own, { history }),
      (error) => Object.assign(own, { history: undefined, error: details(error) }),
    );
    app.draw();
  }

  /** @type {Column<v1.VolumeBackup>[]} */
  const columns = [
    [
      "Taken",
      ({ id, time, before_update }) => [h("b", null, time ? moment(time) : id), h("p.note", null, id, before_update && ", on its host, from before an update")],
    ],
    ["Age", ({ time }) => time && age(time), "num"],
    ["Version", ({ version }) => version, "dim roomy"],
    ["Host", ({ host }) => host, "dim roomy"],
    ["Size", ({ size_bytes, mode }) => [bytes(size_bytes), mode === "live" && h("p.note.warn", null, "may be inconsistent")], "num roomy"],
    [
      "Actions",
      (backup) => action("Restore…", "Volumes/Restore", () => restore(deployment, cluster, backup), { class: "small", "aria-label": `Restore ${backup.id}` }),
      "right",
    ],
  ];
  return definePage({
    crumbs: [["Backups", "backups"], [path]],
    async load() {
      const [{ backups }, volumes] = await Promise.all([
        call("Backups/List", { tenant: app.tenant, deployment, cluster }),
        loadList("volumes", { deployment, cluster }),
      ]);
      const known = backups.flatMap((entry) => entry.newest ?? []);
      const newest = backups.map((entry) => `${entry.newest?.id} ${entry.connected}`).join();
      if (listing.newest !== newest && !obstacle("Backups/History")) list(newest);
      return { known, volumes };
    },
    view({ known, volumes }) {
      const { newest, history, error } = listing;
      const isRead = history && !history.warning;
      const rows = isRead ? history.backups : [...(history?.backups ?? []), ...known];
      const why = newest === undefined ? "Your role shows only the newest backups." : !error && "A host is reading the repository…";
      const none = isRead
        ? empty("The repository has no backup of it.")
        : empty("The list is unknown.", "The repository may have backups that no host can list now.");
      const again = action("Read again", "Backups/History", () => list(newest ?? ""), { class: "small end" });
      return [
        head(`Backups of ${deployment} on ${cluster}`, { text: h("a.link", { href: link(`deployments/${deployment}`) }, `Open ${deployment}`) }),
        listView(volumes, { more: [["Actions", (row) => volumeActions(row, false), "right"]], none: empty("It has no volumes on this cluster.") }),
        card(
          "Backups",
          again,
          error && h("div.pad", null, problem(error)),
          history?.warning && h("p.pad.warn", null, sentence(history.warning)),
          rows.length ? table(columns, rows, (row) => row.id) : (history || !why) && none,
          !history && why && h("footer.note", null, why),
        ),
      ];
    },
  });
}
