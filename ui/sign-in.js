// The form that signs in, and the addresses at which links and identity providers end.

import { details, signIn } from "./api.js";
import { app } from "./app.js";
import { h } from "./dom.js";
import { logo } from "./frame.js";
import { command, problem } from "./parts/basics.js";
import { field } from "./parts/fields.js";
import { sentence } from "./text.js";

/** @typedef {{name: string, display_name: string, url: string}} Provider */

/** An address has only the code of an error, so that no link can put its own words on this page. */
const ERRORS = new Map([
  ["NO_ROLE", "Your account has no role here. Ask an admin to add you to a group that has one, and sign in again."],
  ["GROUPS_OMITTED", "The identity provider did not send your groups, because you are in too many. Ask an admin to bind a role to another claim."],
  ["PROVIDER_UNREACHABLE", "The control plane cannot reach the identity provider. Try again later. Links and API tokens still work."],
  ["PROVIDER_REFUSED", "The identity provider did not sign you in. Try again, and allow the access if it asks."],
  ["PROVIDER_MISCONFIGURED", "The identity provider is not set up correctly. An admin finds the reason on the page Access, or in the log of the control node."],
  ["TOKEN_INVALID", "The answer of the identity provider could not be verified. An admin sees the reason on the page Access."],
  ["SIGN_ON_EXPIRED", "The sign-in took too long, or began in another browser. Try again, and allow cookies for this site."],
  ["UNAVAILABLE", "The control plane cannot sign you in at the moment. Try again."],
]);
const PROVIDERS_MS = 10_000;

const typed = { secret: "" };
/** @type {Provider[]} */
let providers = [];
let [providersAskedAt, isPopup] = [0, false];

async function loadProviders() {
  if (Date.now() - providersAskedAt < PROVIDERS_MS) return;
  providersAskedAt = Date.now();
  try {
    const response = await fetch("../auth/providers", { signal: AbortSignal.timeout(PROVIDERS_MS) });
    if (response.status >= 500) throw new Error("unavailable");
    providers = response.ok ? (await response.json()).providers : [];
    app.draw();
  } catch {
    setTimeout(app.draw, PROVIDERS_MS);
  }
}

/**
 * Signs in if the address is that of a link, or the end of a visit to an identity provider. Null for other addresses.
 * @param {string} hash
 * @returns {Promise<{error: string, next: string} | null>}
 */
export async function signInFromAddress(hash) {
  if (!/^#(code|error)=/.test(hash)) return null;
  const fields = new URLSearchParams(hash.slice(1));
  const [code, asked] = [fields.get("code"), fields.get("return") ?? ""];
  const next = asked.startsWith("#/") ? asked : "#/";
  isPopup = fields.has("popup");
  if (code === null) return { error: ERRORS.get(fields.get("error") ?? "") ?? "The sign-in has failed. Try again.", next };
  try {
    await signIn(code);
  } catch (error) {
    return { error: details(error).message, next };
  }
  // A browser that does not let the window close shows the console in it.
  if (isPopup) close();
  isPopup = false;
  return { error: "", next };
}

/** @param {Provider} provider */
function providerLink({ name, display_name, url }) {
  // Leaving this page would lose a draft, so the provider gets a window of its own.
  const keepsPage = app.hasDraft();
  const address = new URL(url, location.href);
  if (location.hash.startsWith("#/")) address.searchParams.set("return", location.hash);
  if (keepsPage || isPopup) address.searchParams.set("popup", "1");
  /** @param {Event} event */
  const openPopup = (event) => {
    const popup = open(address, "_blank", "popup,width=520,height=720");
    if (!popup) return;
    event.preventDefault();
    popup.opener = null;
  };
  return h(
    "a.button.primary",
    { key: name, href: address.href, target: keepsPage && "_blank", onclick: keepsPage ? openPopup : null },
    h("span.cut", null, `Sign in with ${display_name || name}`),
  );
}

/**
 * @param {string} error
 * @param {(secret: string) => void} enter
 */
export function signInForm(error, enter) {
  loadProviders();
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    enter(typed.secret.split("#code=").at(-1) ?? "");
    typed.secret = "";
  };
  const hasProviders = providers.length > 0;
  return h(
    "main",
    null,
    h(
      "form.sign-in",
      { onsubmit },
      h("h1.row", null, logo(), "Sign in to muster"),
      error && problem({ message: sentence(error) }),
      providers.map(providerLink),
      h("p.dim", null, hasProviders ? "For a local operator, this command prints a link:" : "This command prints a link that signs you in:"),
      command("muster ui"),
      field("Or paste an API token", typed, "secret", { type: "password", required: true }),
      h("button.button", { type: "submit", class: !hasProviders && "primary" }, "Sign in"),
    ),
  );
}
