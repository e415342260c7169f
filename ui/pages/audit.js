// The audit log, for admins. Its filters and its page are in the address.

import { ApiError, call } from "../api.js";
import { app, asked, caller, definePage, here, link, narrow, reloadSoon, resource } from "../app.js";
import { h } from "../dom.js";
import { card, empty, facts, head, mark, problem, segments } from "../parts/basics.js";
import { chooser } from "../parts/fields.js";
import { filterField } from "../parts/list.js";
import { timeField } from "../parts/log-filter.js";
import { authorLink, resourceLink } from "../parts/names.js";
import { count, defused, moment, number, pairs } from "../text.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure} from "../api.js" */

/** @typedef {Pick<v1.ListAuditResponse, "records" | "next_page_token" | "silent_nodes" | "oldest"> & {cut_by_size?: boolean, error?: Failure}} Records */

const PAGE = 50;
const CALLS_MAX = 5;
const TYPING_MS = 300;
/** A read asks every control node, so a new revision alone does not repeat it. */
const FRESH_MS = 25_000;
/** The address has `author` for the field `by`, because `by` groups the live summary. */
const FILTERS = ["since", "until", "author", "resource", "action", "outcome"];

/** @type {Record<v1.AuditOutcome, string>} */
const TONES = { done: "ok", rejected: "warn", denied: "fail" };
const OUTCOMES = { "": "Any outcome", done: "Done", rejected: "Rejected", denied: "Denied" };

const isAdminEverywhere = () => caller().methods.includes("Tenants/Apply");
const showsAll = () => !app.tenant || (isAdminEverywhere() && asked("tenants") === "all");

/**
 * Reads on while the pages are empty, because each call searches a limited part of the log. A mistake in a filter is part of the result.
 * @returns {Promise<Records>}
 */
async function read() {
  const typed = asked("resource").trim();
  const request = {
    tenant: showsAll() ? "" : app.tenant,
    since: asked("since") || undefined,
    until: asked("until") || undefined,
    by: asked("author").trim(),
    resource: !typed || showsAll() || typed.startsWith("tenants/") ? typed : resource(typed),
    action: asked("action").trim(),
    outcome: /** @type {v1.AuditOutcome} */ (asked("outcome")) || undefined,
    page_size: PAGE,
  };
  /** @type {Records} */
  let all = { records: [], next_page_token: asked("offset"), silent_nodes: [] };
  try {
    for (let calls = 0; calls < CALLS_MAX; calls++) {
      const page = await call("Audit/List", { ...request, page_token: all.next_page_token });
      all = { ...page, records: defused(page.records), silent_nodes: [...new Set([...all.silent_nodes, ...page.silent_nodes])] };
      if (page.records.length || !page.next_page_token) break;
    }
    return all;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    // The records of another filter must not stay on the page.
    return { records: [], next_page_token: "", silent_nodes: [], error: error.details };
  }
}

/** @param {v1.AuditRecord} record */
function entry({ id, time, revision, caller: by, action, resource: about, tenant, outcome = "done", reason, details, count: calls, node }) {
  const isGap = action === "audit.gap";
  /** @type {[string, string | false][]} */
  const more = [
    ["Caller", by],
    ["Resource", about],
    ["Revision", revision > 0 && number(revision)],
    ["Control node", node > 0 && String(node)],
    ["Id", id],
  ];
  return h(
    "li",
    { key: id },
    isGap ? mark("warn", "gap") : mark(TONES[outcome], outcome),
    h(
      "div",
      null,
      h(
        "p",
        null,
        h("code.label", null, action),
        about && [" ", resourceLink(about, action.endsWith(".delete"))],
        showsAll() && tenant && h("span.dim", null, ` in ${tenant}`),
        isGap ? " Records of this time are lost." : by && [h("span.dim", null, " by "), authorLink(by)],
        outcome !== "done" && h("span", { class: TONES[outcome] }, `, ${outcome}`, reason && `: ${reason}`),
        calls > 1 && h("span.dim", null, `, ${count(calls, "time")}`),
      ),
      h("details", null, h("summary.note.cut", null, pairs(details).join(", ") || "Details"), facts([...Object.entries(details), ...more])),
    ),
    h("time.note", null, time && moment(time)),
  );
}

const filters = () =>
  h(
    "div.filters.audit",
    { role: "search" },
    filterField("author", "Author", { maxlength: 256 }),
    filterField("resource", "Resource", { maxlength: 256, placeholder: `Resource: ${showsAll() ? `tenants/${app.tenant || "acme"}/` : ""}deployments/shop` }),
    filterField("action", "Action", { maxlength: 64, placeholder: "Action: token.create" }),
    timeField("since", "From"),
    timeField("until", "Before"),
  );

/** @param {Records} page */
function recordsView({ records, next_page_token: older, oldest, cut_by_size, error }) {
  const clear = FILTERS.some(asked) && h("a.button", { href: link("audit", { tenants: asked("tenants") }) }, "Show all");
  const none = older
    ? empty("Nothing matches in this part of the log.", "Older records may match.")
    : empty(asked("offset") ? "No older records." : clear ? "Nothing matches." : "No records.", clear);
  return [
    error ? h("div.pad", null, problem(error)) : records.length ? h("ol.records", null, records.map(entry)) : none,
    (oldest || older || asked("offset")) &&
      h(
        "footer",
        null,
        oldest && h("span.note", null, `${cut_by_size ? "All records" : "Changes"} are kept back to ${moment(oldest)}.`),
        cut_by_size && h("span.note.warn", null, "Some older ones were removed early, because the log has reached its size."),
        h(
          "span.row.end",
          null,
          asked("offset") && h("a.button.small", { key: "new", href: here({}) }, "Newest"),
          older && h("a.button.small", { key: "old", href: here({ offset: older }) }, "Older"),
        ),
      ),
  ];
}

export function audit() {
  /** @type {{query: string, at: number, page: Records} | null} */
  let last = null;
  const refresh = () => {
    last = null;
    app.reload();
  };
  return definePage({
    crumbs: [["Audit log"]],
    /** @returns {Promise<{page: Records | null}>} */
    async load() {
      if (!caller().roles.includes("admin")) return { page: null };
      const [before, typed] = [last, String(app.query)];
      if (before && before.query !== typed) {
        await new Promise((resolve) => setTimeout(resolve, TYPING_MS));
        // Another load follows.
        if (typed !== String(app.query)) return before;
      }
      // An older page stays as it is.
      const isKept = before?.query === typed && ((asked("offset") && !before.page.error) || Date.now() - before.at < FRESH_MS);
      last = isKept ? before : { query: typed, page: await read(), at: Date.now() };
      reloadSoon();
      return last;
    },
    view({ page }) {
      if (!page) return [head("Audit log"), h("section.card", null, empty("This page needs the role admin."))];
      const scope = segments({ "": `Tenant ${app.tenant}`, all: "All tenants" }, showsAll() ? "all" : "", (tenants) => narrow({ tenants }));
      const silent = page.silent_nodes.join(", ");
      return [
        head("Audit log", {
          text: "The changes, sign-ins, sessions, exports and denied calls of people and programs.",
          actions: [app.tenant && isAdminEverywhere() && scope, h("button.button", { type: "button", onclick: refresh }, "Refresh")],
        }),
        filters(),
        silent && h("p.alert", { role: "status" }, mark("warn"), `Some records may be missing. No answer from these control nodes: ${silent}.`),
        card(
          "Records",
          chooser("Outcome", OUTCOMES, asked("outcome"), (outcome) => narrow({ outcome })),
          recordsView(page),
        ),
      ];
    },
  });
}
