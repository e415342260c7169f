// The parts around every page: menu, bar and dialog.

import { details, signOut } from "./api.js";
import { app, caller, closeDialog, here, link, openDialog, toast } from "./app.js";
import { h } from "./dom.js";
import { draftsView } from "./drafts.js";
import { empty, head, icon, problem, segments } from "./parts/basics.js";
import { menuEntries, openSearch } from "./parts/search.js";
import { limitText } from "./parts/selector.js";
import { isLimited, mayOpen } from "./rights.js";
import { clock, number, sum } from "./text.js";

/** @import {Failure} from "./api.js" */
/** @import {Page} from "./app.js" */

/** Pages that belong to another entry of the menu. */
const PARENTS = new Map([
  ["deploy", "catalog"],
  ["compose", "catalog"],
  ["new-package", "catalog"],
  ["edit", "deployments"],
  ["terminal", "jobs"],
]);

export function logo() {
  /** @param {number} at */
  const square = (at) => h("rect", { x: (at % 3) * 6.5, y: Math.floor(at / 3) * 6.5, width: 5, height: 5, rx: 1.2, class: at === 8 && "last" });
  return h("svg.logo", { viewBox: "0 0 18 18", "aria-hidden": "true" }, [...Array(9).keys()].map(square));
}

/** @param {string} path */
function badge(path) {
  const { summary } = app;
  if (!summary) return null;
  if (path === "") return summary.problems_total > 0 && h("span.end.num.fail", null, summary.problems_total, h("span.unseen", null, " problems"));
  const total = { deployments: summary.deployments, clusters: sum(summary.clusters), hosts: summary.hosts }[path];
  return total !== undefined && h("span.end.num", null, number(total));
}

/** The groups that every fleet needs. */
const BASIC_GROUPS = ["Fleet", "Applications"];

/** The kinds of resources whose page has another name. */
const PAGES_OF_KINDS = new Map([
  ["regions", "sites"],
  ["products", "releases"],
  ["subscriptions", "releases"],
  ["registries", "registry"],
]);

/** The address at which the group of the present page was closed. On every other page its own group is open. */
let closedAt = "";

/**
 * A group is open if the tenant has one of its resources, unless this browser has chosen otherwise.
 * @param {string} name
 * @param {string[][]} entries
 */
function group(name, entries) {
  const [current, address] = [
    (app.path[0] === "compose" && app.path[1] ? "deployments" : PARENTS.get(app.path[0])) ?? app.path[0] ?? "",
    link(app.path.join("/")),
  ];
  const [key, paths] = [`menu/${app.tenant}/${name}`, entries.map(([path]) => path)];
  const isUsed = BASIC_GROUPS.includes(name) || !app.tenant || Boolean(app.summary?.kinds?.some((kind) => paths.includes(PAGES_OF_KINDS.get(kind) ?? kind)));
  const chosen = localStorage.getItem(key);
  if (closedAt !== address) closedAt = "";
  const isOpen = (paths.includes(current) && !closedAt) || (chosen ? chosen === "open" : isUsed);
  const onclick = () => {
    localStorage.setItem(key, isOpen ? "closed" : "open");
    if (paths.includes(current)) closedAt = address;
    app.draw();
  };
  /** @param {string[]} entry */
  const entry = ([path, title, , symbol]) =>
    h("a", { key: path, href: link(path), "aria-current": current === path && "page", onclick: closeDialog }, icon(symbol), title, badge(path));
  const title = !isOpen && entries.map(([, own]) => own).join(", ");
  return [
    h(
      "button.group",
      { key: name, type: "button", "aria-expanded": String(isOpen), title, onclick },
      name,
      icon("down"),
      !isOpen && paths.includes("") && badge(""),
    ),
    isOpen && entries.map(entry),
  ];
}

function menu() {
  const groups = Map.groupBy(menuEntries(), ([, , name]) => name);
  return h(
    "nav.side",
    { "aria-label": "Main" },
    h(
      "button.tenant",
      { type: "button", onclick: chooseTenant },
      logo(),
      "muster",
      h("span", null, "/"),
      h("span.cut", null, app.tenant || "no tenant"),
      icon("down"),
    ),
    app.tenant && h("button.search", { type: "button", onclick: openSearch }, icon("search"), "Find", h("kbd.end", null, "/")),
    [...groups].map(([name, entries]) => (app.tenant || name === "Administration") && group(name, entries)),
    h(
      "button.account",
      { type: "button", onclick: openAccount },
      h("span.avatar", { "aria-hidden": "true" }, caller().name[0].toUpperCase()),
      h("span.cut", null, caller().name),
      h("span.end", null, caller().roles.at(-1)),
    ),
  );
}

function chooseTenant() {
  /** @param {string} name */
  const entry = (name) => h("li", null, h("a", { href: `#/${name}/`, onclick: closeDialog }, name, name === app.tenant && h("span.end.note", null, "current")));
  openDialog("Tenants", () =>
    h(
      "ul.menu-list",
      null,
      caller().tenants.map(entry),
      mayOpen(link("access")) && h("li", null, h("a.dim", { href: link("access"), onclick: closeDialog }, "Manage tenants")),
    ),
  );
}

function openAccount() {
  /** @param {string} theme */
  const choose = (theme) => {
    localStorage.theme = theme;
    document.documentElement.dataset.theme = theme;
  };
  const leave = () =>
    signOut().then(
      () => {
        // A terminal may still use an earlier sign-in.
        app.leaving.abort();
        location.reload();
      },
      (error) => toast(`You are still signed in: ${details(error).message}.`),
    );
  openDialog(`Signed in as ${caller().name}`, () => [
    h(
      "dl.pad.facts",
      null,
      h("dt", null, "Roles"),
      h("dd", null, h("a", { href: link("permissions"), onclick: closeDialog }, caller().roles.join(", ") || "none")),
      h("dt", null, "Theme"),
      h("dd", null, segments({ "": "System", light: "Light", dark: "Dark" }, localStorage.theme ?? "", choose)),
    ),
    h("footer", null, h("button.button.end", { type: "button", onclick: leave }, "Sign out")),
  ]);
}

/** @param {Page} page */
function bar({ crumbs }) {
  const live = app.summary ? ["Live", h("span.roomy", null, ` at revision ${number(app.summary.revision)}`)] : app.tenant && "Connecting";
  return h(
    "header.bar",
    null,
    h("button.button.quiet.square.menu", { type: "button", "aria-label": "Menu", onclick: () => openDialog("Menu", menu) }, icon("menu")),
    crumbs.map(([title, path]) => (path === undefined ? h("b.cut", null, title) : [h("a", { href: link(path) }, title), h("span.slash", null, "/")])),
    h(
      "span.row.end.note",
      { class: app.offlineSince > 0 && "warn" },
      h("span.live", { class: (app.offlineSince > 0 || !app.summary) && "off" }),
      h("span", { role: app.offlineSince > 0 && "alert" }, app.offlineSince ? `Not live since ${clock(app.offlineSince)}` : live),
    ),
  );
}

const limitNotice = () =>
  isLimited() &&
  h("p.note.limit", null, `You see only ${caller().limits.map(limitText).join(", and ")}. `, h("a.link", { href: link("permissions") }, "What you may do"));

function dialog() {
  const own = app.dialog;
  /** @param {HTMLDialogElement} element */
  const after = (element) => {
    if (!own) return element.close();
    if (!element.open) element.showModal();
    if (Reflect.get(element, "shows") === own) return;
    Reflect.set(element, "shows", own);
    /** @type {HTMLElement | null} */ (
      element.querySelector("input, textarea, select, .menu-list :is(a, button:enabled)") ?? element.querySelector("button")
    )?.focus();
  };
  return h(
    "dialog",
    { after, oncancel: closeDialog, "aria-labelledby": own && "dialog-title" },
    own &&
      h(
        "div.card",
        { key: own.title },
        h(
          "header",
          null,
          h("h2", { id: "dialog-title" }, own.title),
          h("button.button.quiet.square.end", { type: "button", "aria-label": "Close", onclick: closeDialog }, icon("close")),
        ),
        own.view(),
      ),
  );
}

/** @param {Page} page One that is closed to the caller. */
const closed = ({ crumbs }) => [
  head(crumbs.at(-1)?.[0] ?? ""),
  h(
    "section.card",
    null,
    empty(
      "Your role does not include this page.",
      "The menu has the pages that you can use. An admin can give you another role.",
      h("a.button", { href: link("permissions") }, "See what you may do"),
    ),
  ),
];

/**
 * @param {Page} page
 * @param {object | null} data
 * @param {Failure | null} error
 */
export function frame(page, data, error) {
  const isOpen = mayOpen(here({}));
  return [
    h(
      "div.app",
      null,
      menu(),
      h(
        "div.sheet",
        null,
        h(
          "section",
          { "aria-label": "Location" },
          h("button.button.skip", { type: "button", onclick: () => document.querySelector("main")?.focus() }, "Skip to the content"),
          bar(page),
          limitNotice(),
          draftsView(),
        ),
        h(
          "main.page",
          { key: app.path.join("/"), tabindex: -1, "aria-busy": isOpen && !data && !error && "true" },
          isOpen
            ? [!data && error && head(page.crumbs.at(-1)?.[0] ?? ""), error && (!data || !app.offlineSince) && problem(error), data && page.view(data)]
            : closed(page),
        ),
      ),
    ),
    dialog(),
    h("div.toast", { role: "status" }, app.toast && h("p", null, app.toast)),
  ];
}
