// Finds pages and resources by name.

import { call, details } from "../api.js";
import { app, caller, closeDialog, link, openDialog } from "../app.js";
import { h } from "../dom.js";
import { mayOpen } from "../rights.js";
import { HEALTH, icon, mark } from "./basics.js";
import { field } from "./fields.js";

/** @import * as v1 from "../v1.js" */

/** Path, title, group, and icon. */
const MENU = [
  ["", "Overview", "Fleet", "overview"],
  ["clusters", "Clusters", "Fleet", "cluster"],
  ["hosts", "Hosts", "Fleet", "host"],
  ["activity", "Activity", "Fleet", "activity"],
  ["deployments", "Deployments", "Applications", "deploy"],
  ["jobs", "Jobs", "Applications", "job"],
  ["logs", "Logs", "Applications", "logs"],
  ["catalog", "Catalog", "Applications", "catalog"],
  ["secrets", "Secrets", "Applications", "secret"],
  ["routes", "Routes", "Services and data", "route"],
  ["tasks", "Tasks", "Services and data", "task"],
  ["databases", "Databases", "Services and data", "database"],
  ["volumes", "Volumes", "Services and data", "volume"],
  ["backups", "Backups", "Services and data", "backup"],
  ["sites", "Sites", "Infrastructure", "site"],
  ["windows", "Windows", "Infrastructure", "window"],
  ["operations", "Operations", "Infrastructure", "power"],
  ["alerts", "Alerts", "Monitoring", "bell"],
  ["silences", "Silences", "Monitoring", "silence"],
  ["notifiers", "Notifiers", "Monitoring", "send"],
  ["logsinks", "Log sinks", "Monitoring", "sink"],
  ["gitsources", "Git sources", "Software", "git"],
  ["releases", "Releases", "Software", "release"],
  ["registry", "Registry", "Software", "registry"],
  ["access", "Access", "Administration", "access"],
  ["permissions", "Permissions", "Administration", "secret"],
  ["audit", "Audit log", "Administration", "audit"],
  ["control-plane", "Control plane", "Administration", "control"],
];

/** The entries for the person who is signed in. */
export const menuEntries = () => MENU.filter(([path]) => (path === "audit" ? caller().roles.includes("admin") : mayOpen(link(path))));

export function openSearch() {
  /** @type {{words: string, rows: (v1.FleetRow & {kind: string})[]}} */
  const own = { words: "", rows: [] };
  const oninput = async () => {
    const search = own.words.trim();
    await new Promise((resolve) => setTimeout(resolve, 150));
    if (search !== own.words.trim()) return;
    /** @param {string} kind */
    const find = async (kind) => (await call("Fleet/List", { tenant: app.tenant, kind, search, page_size: 5 })).rows.map((row) => ({ ...row, kind }));
    const kinds = ["deployments", "clusters", "hosts"].filter((kind) => mayOpen(link(`${kind}/any`)));
    const found = search ? await Promise.all(kinds.map(find)).catch((error) => details(error) && []) : [];
    if (search === own.words.trim()) own.rows = found.flat();
    app.draw();
  };
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    const stops = /** @type {HTMLElement[]} */ ([.../** @type {Element} */ (event.currentTarget).querySelectorAll("input, a")]);
    const at = stops.indexOf(/** @type {HTMLElement} */ (event.target));
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) stops[at + step]?.focus();
    else if (event.key === "Enter" && at === 0) stops[1]?.click();
    else return;
    event.preventDefault();
  };
  openDialog("Find", () => {
    const pages = menuEntries().filter(([, title]) => title.toLowerCase().includes(own.words.trim().toLowerCase()));
    return h(
      "div",
      { oninput, onkeydown },
      h("div.pad", null, field("A page, deployment, cluster or host", own, "words", { maxlength: 200 })),
      h(
        "ul.menu-list",
        null,
        pages.map(([path, title, , symbol]) => h("li", { key: path }, h("a", { href: link(path), onclick: closeDialog }, icon(symbol), title))),
        own.rows.map((row) =>
          h(
            "li",
            { key: row.resource },
            h(
              "a",
              { href: link(`${row.kind}/${row.name}`), onclick: closeDialog },
              mark(HEALTH[row.health].tone, row.health),
              row.name,
              h("span.end.note", null, row.kind.slice(0, -1)),
            ),
          ),
        ),
      ),
    );
  });
}
