// Starts the console: signs in, follows the address, loads the page's data and draws.

import { call, details, session, signIn } from "./api.js";
import { app, asked, here } from "./app.js";
import { update } from "./dom.js";
import { enterPage, isDraft, leavePage, movePage, replanPage } from "./drafts.js";
import { frame } from "./frame.js";
import { connect } from "./live.js";
import { openSearch } from "./parts/search.js";
import { mayOpen } from "./rights.js";
import { pageAt } from "./routes.js";
import { signInForm, signInFromAddress } from "./sign-in.js";
import { sentence } from "./text.js";

/** @import {Failure} from "./api.js" */
/** @import {Page} from "./app.js" */

/** @typedef {{page: Page, data: object | null, error: Failure | null, isLoading: boolean, isOutdated: boolean}} Shown */

const root = /** @type {HTMLElement} */ (document.getElementById("root"));

/** @type {Shown | null} */
let shown = null;
let [signInError, address, notice, isDrawPending] = ["", "", "", false];

/** @type {WeakMap<Page, object>} A draft is shown with its last data, even if its page cannot load any more. */
const lastData = new WeakMap();

app.draw = () => {
  if (isDrawPending) return;
  isDrawPending = true;
  queueMicrotask(() => {
    isDrawPending = false;
    if (!session.exists()) update(root, signInForm(signInError, enter));
    else if (shown) update(root, frame(shown.page, shown.data, shown.error));
  });
};

// One request at a time, so that an older answer cannot replace a newer one.
app.reload = async () => {
  const own = shown;
  if (!own) return;
  own.isOutdated = true;
  if (own.isLoading) return;
  own.isLoading = true;
  while (own.isOutdated && own === shown && mayOpen(here({}))) {
    [own.isOutdated, app.reloadAt] = [false, Infinity];
    try {
      [own.data, own.error] = [(await own.page.load?.()) ?? {}, null];
      lastData.set(own.page, own.data);
    } catch (error) {
      own.error = details(error);
      if (own.error.code === "NOT_FOUND" && !isDraft(own.page)) own.data = null;
    }
    app.draw();
  }
  own.isLoading = false;
};

/** @param {string} secret */
async function enter(secret) {
  try {
    await signIn(secret);
    signInError = "";
  } catch (error) {
    signInError = details(error).message;
  }
  leave();
  await navigate();
}

/** @param {"dismissed" | "interrupted"} [why] */
function leave(why = "interrupted") {
  leavePage(why);
  app.leaving.abort();
  [shown, address, app.caller, app.summary, app.leaving] = [null, "", null, null, new AbortController()];
}

/** @returns {Promise<void>} */
async function navigate() {
  const hash = location.hash;
  if (/^#(code|error)=/.test(hash)) {
    // The code must not stay in the history.
    history.replaceState(null, "", "#/");
    const result = await signInFromAddress(hash);
    history.replaceState(null, "", result?.next || "#/");
    signInError = result?.error ?? "";
    // A browser that is signed in already does not show the form with its error.
    notice = session.exists() ? sentence(signInError) : "";
    leave();
    return navigate();
  }
  if (!session.exists()) return app.draw();
  const [path, query] = hash.slice(2).split(/\?(.*)/s);
  const [tenant = "", ...parts] = path.split("/").filter((part) => /^[\w.+@-]+$/.test(part));
  const isNewTenant = !app.caller || (app.tenant || "-") !== tenant;
  if (isNewTenant && !(await changeTenant(tenant, hash))) return;
  const groupedBy = asked("by");
  [app.path, app.query] = [parts, new URLSearchParams(query)];
  if (path !== address || !shown) {
    leavePage("dismissed");
    app.leaving.abort();
    [address, app.notice, notice, app.leaving] = [path, notice, "", new AbortController()];
    const page = enterPage(hash, () => pageAt(parts));
    shown = { page, data: lastData.get(page) ?? null, error: null, isLoading: false, isOutdated: false };
    if (isDraft(page)) replanPage();
    document.title = `${shown.page.crumbs.at(-1)?.[0]} · muster`;
    scrollTo(0, 0);
  }
  movePage(hash);
  if (isNewTenant || groupedBy !== asked("by")) connect();
  app.draw();
  app.reload();
}

/**
 * Returns whether the caller may view the tenant. If not, the address changes to one that it may.
 * @param {string} tenant
 * @param {string} hash
 */
async function changeTenant(tenant, hash) {
  try {
    const { tenants } = await call("Callers/Get");
    const own = tenants.includes(tenant) ? tenant : (tenants.find((name) => name === localStorage.tenant) ?? tenants[0] ?? "-");
    const caller = await call("Callers/Get", { tenant: own === "-" ? "" : own });
    if (hash !== location.hash) return false;
    if (own !== tenant) {
      if (tenant && tenant !== "-") notice = `You have no role in the tenant ${tenant.slice(0, 63)}, or it does not exist. Ask an admin for a role there.`;
      leave("dismissed");
      // An address without a tenant means the same page in any.
      location.replace(tenant === "-" ? hash.replace("-", own) : `#/${own}/`);
      return false;
    }
    leave("dismissed");
    [app.caller, app.tenant, app.offlineSince, localStorage.tenant] = [caller, own === "-" ? "" : own, 0, own];
    return true;
  } catch (error) {
    if (session.exists()) {
      update(root, signInForm(`${details(error).message}; trying again`, enter));
      setTimeout(navigate, 2_000);
    }
    return false;
  }
}

session.onEnded = () => {
  signInError = "the sign-in has ended";
  leave();
  app.draw();
};

let callerRead = { at: 0, revision: -1 };

/** Roles change with the state, and with them the pages and parts. */
async function followCaller() {
  const [tenant, revision = 0] = [app.tenant, app.summary?.revision];
  if (revision === callerRead.revision || Date.now() - callerRead.at < 10_000) return;
  callerRead = { at: Date.now(), revision };
  const caller = await call("Callers/Get", { tenant });
  if (tenant !== app.tenant || !app.caller) return;
  const hasOtherMethods = String(caller.methods) !== String(app.caller.methods);
  app.caller = caller;
  if (hasOtherMethods) app.reload();
  app.draw();
}

addEventListener("summary", (event) => {
  const hasChanged = /** @type {CustomEvent} */ (event).detail;
  if (hasChanged || shown?.page.polls || shown?.error || Date.now() >= app.reloadAt) app.reload();
  followCaller().catch(details);
  app.draw();
});
addEventListener("hashchange", navigate);
// The role or the tenant is gone, or the role has got a limit.
addEventListener("denied", async () => {
  const caller = await call("Callers/Get").catch(() => null);
  if (app.tenant && !caller?.tenants.includes(app.tenant))
    notice = `You no longer have a role in the tenant ${app.tenant}, or it was deleted. Ask an admin for a role there.`;
  location.replace("#/");
});
// A draft was continued or discarded, which changes the page even at the same path.
addEventListener("restart", () => {
  shown = null;
  navigate();
});

/** Whether the browser's present sign-in is one of the person whom the page is shown to. */
async function isSameCaller() {
  const before = app.caller;
  if (!before || !session.exists()) return false;
  const caller = await call("Callers/Get", { tenant: app.tenant }).catch(() => null);
  if (!caller || !app.caller || caller.name !== before.name || caller.provider !== before.provider) return false;
  app.caller = caller;
  return true;
}

// Another tab has signed in or out. A reload would lose the drafts.
addEventListener("storage", async (event) => {
  if (event.key !== "muster-sign-in" && event.key !== null) return;
  // Leaving the page would kill the command of a terminal.
  if (await isSameCaller()) return connect();
  signInError = session.exists() ? "" : "the sign-in has ended";
  leave();
  update(root, null);
  connect();
  navigate();
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || !app.tenant || !shown || app.dialog || /** @type {Element} */ (event.target).matches("input, textarea, select")) return;
  event.preventDefault();
  openSearch();
});
document.addEventListener("visibilitychange", connect);
// Rows that were held under the pointer take their places.
document.addEventListener("mouseout", (event) => {
  const held = /** @type {Element} */ (event.target).closest("[data-steady]");
  if (held && !held.contains(/** @type {Node} */ (event.relatedTarget))) app.draw();
});
document.documentElement.dataset.theme = localStorage.theme ?? "";
navigate();
