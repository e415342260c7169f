// The state of a tab: its address, the caller, the live summary and the open dialog.

/** @import * as v1 from "./v1.js" */
/** @import {Child} from "./dom.js" */

/**
 * A page loads its data again whenever the state changes. Its own variables last until the path changes.
 * `crumbs` are titles, with the paths of all but the last. `polls` says that its data changes without a new revision.
 * @template [Data=object]
 * @typedef {{crumbs: [string, string?][], load?(): Promise<Data>, view(data: Data): Child, polls?: boolean}} Page
 */

/** @typedef {{title: string, view: () => Child}} Dialog */

/**
 * Gives the parameter of `view` the type that `load` returns.
 * @template {object} Data
 * @param {Page<Data>} page
 * @returns {Page}
 */
export const definePage = (page) => page;

export const app = {
  tenant: "",
  /** @type {string[]} */
  path: [],
  query: new URLSearchParams(),
  /** @type {v1.CallerInfo | null} */
  caller: null,
  /** @type {v1.FleetSummary | null} */
  summary: null,
  /** When the stream broke; 0 while it is live. */
  offlineSince: 0,
  /** @type {Dialog | null} */
  dialog: null,
  toast: "",
  /** A sentence above the page, until the user goes to another one. */
  notice: "",
  /** When the page has to load again although the state is the same. */
  reloadAt: Infinity,
  /** Aborted when the page is left. */
  leaving: new AbortController(),
  /** How often a draft has come back to the screen. */
  resumptions: 0,
  draw: () => {},
  reload: () => {},
  /** Whether a reload would lose something that the user has entered. */
  hasDraft: () => false,
  /** @type {(why: "done" | "dismissed") => void} */
  leaveDialog: () => {},
};

/** For a `load` whose data also changes slowly without a new revision, such as usage. */
export function reloadSoon() {
  app.reloadAt = Date.now() + 30_000;
}

/** The operator who is signed in. No page is loaded or drawn before that is known. */
export const caller = () => /** @type {v1.CallerInfo} */ (app.caller);

/**
 * The address of a page of this tenant.
 * @param {string} path
 * @param {Record<string, string | number | null | undefined>} [query]
 */
export function link(path, query = {}) {
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== "");
  const search = new URLSearchParams(pairs.map(([key, value]) => [key, String(value)])).toString();
  return `#/${app.tenant || "-"}/${path}${search && `?${search}`}`;
}

/**
 * The present address with other values in its query.
 * @param {Record<string, string | number | null>} changes
 */
export const here = (changes) => link(app.path.join("/"), { ...Object.fromEntries(app.query), offset: null, ...changes });

/** @param {string} key */
export const asked = (key) => app.query.get(key) ?? "";

/**
 * Changes the query at once, without an entry in the browser's history.
 * @param {Record<string, string | number | null>} changes
 */
export function narrow(changes) {
  history.replaceState(null, "", here(changes));
  dispatchEvent(new HashChangeEvent("hashchange"));
}

/** @param {string} path Such as `hosts/h1`. */
export const resource = (path) => `tenants/${app.tenant}/${path}`;

/**
 * @param {string} title
 * @param {() => Child} view
 */
export function openDialog(title, view) {
  app.leaveDialog("dismissed");
  app.dialog = { title, view };
  app.draw();
}

/**
 * Code closes a dialog whose form is applied. As the handler of an event, it keeps the user's input as a draft.
 * @param {Event} [event]
 */
export function closeDialog(event) {
  app.leaveDialog(event ? "dismissed" : "done");
  app.dialog = null;
  app.draw();
}

let toastTimer = 0;

/** @param {string} text */
export function toast(text) {
  clearTimeout(toastTimer);
  app.toast = text;
  if (text) toastTimer = setTimeout(() => toast(""), 6_000);
  app.draw();
}
