// Starts the console: signs in, follows the address, loads the page's data and draws.

import { call, details, session, signIn } from "./api.js";
import { app, asked } from "./app.js";
import { update } from "./dom.js";
import { frame, signInForm } from "./frame.js";
import { connect } from "./live.js";
import { openSearch } from "./parts/search.js";
import { pageAt } from "./routes.js";

/** @import {Failure} from "./api.js" */
/** @import {Page} from "./app.js" */

/** @typedef {{page: Page, data: object | null, error: Failure | null, isLoading: boolean, isOutdated: boolean}} Shown */

const root = /** @type {HTMLElement} */ (document.getElementById("root"));

/** @type {Shown | null} */
let shown = null;
let [signInError, address, isDrawPending] = ["", "", false];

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
  while (own.isOutdated && own === shown) {
    [own.isOutdated, app.reloadAt] = [false, Infinity];
    try {
      [own.data, own.error] = [(await own.page.load?.()) ?? {}, null];
    } catch (error) {
      own.error = details(error);
      if (own.error.code === "NOT_FOUND") own.data = null;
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

function leave() {
  app.leaving.abort();
  [shown, address, app.caller, app.summary, app.dialog, app.leaving] = [null, "", null, null, null, new AbortController()];
}

async function navigate() {
  const hash = location.hash;
  if (hash.startsWith("#code=")) {
    history.replaceState(null, "", "#/");
    return enter(hash.slice("#code=".length));
  }
  if (!session.exists()) return app.draw();
  const [path, query] = hash.slice(2).split(/\?(.*)/s);
  const [tenant = "", ...parts] = path.split("/").filter((part) => /^[\w.+@-]+$/.test(part));
  const isNewTenant = !app.caller || (app.tenant || "-") !== tenant;
  if (isNewTenant && !(await changeTenant(tenant, hash))) return;
  const groupedBy = asked("by");
  [app.path, app.query] = [parts, new URLSearchParams(query)];
  if (path !== address || !shown) {
    app.leaving.abort();
    [address, app.dialog, app.leaving] = [path, null, new AbortController()];
    shown = { page: pageAt(parts), data: null, error: null, isLoading: false, isOutdated: false };
    document.title = `${shown.page.crumbs.at(-1)?.[0]} · muster`;
    scrollTo(0, 0);
  }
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
      leave();
      location.replace(`#/${own}/`);
      return false;
    }
    leave();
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

let callerReadAt = 0;

addEventListener("summary", (event) => {
  const hasChanged = /** @type {CustomEvent} */ (event).detail;
  if (hasChanged || shown?.page.polls || shown?.error || Date.now() >= app.reloadAt) app.reload();
  if (hasChanged && Date.now() - callerReadAt > 10_000) {
    const tenant = app.tenant;
    callerReadAt = Date.now();
    call("Callers/Get", { tenant }).then((caller) => Object.assign(app, tenant === app.tenant && app.caller && { caller }), details);
  }
  app.draw();
});
addEventListener("hashchange", navigate);
addEventListener("storage", (event) => event.key === "muster-sign-in" && location.reload());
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
