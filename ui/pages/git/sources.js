// The Git sources, and one source: its commits, its drift and its resources.

import { call } from "../../api.js";
import { app, asked, definePage, link, reloadSoon, resource } from "../../app.js";
import { h } from "../../dom.js";
import { action, card, command, diff, empty, facts, head, icon, mark, state, table, tabs } from "../../parts/basics.js";
import { filterField } from "../../parts/list.js";
import { resourceLink } from "../../parts/names.js";
import { getObject } from "../../parts/objects.js";
import { author, capital, clock, count, defused, duration, number, sentence, shortId } from "../../text.js";
import { approve, more, pause, reset, sync } from "./actions.js";
import { METHOD, sourceForm } from "./form.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Child} from "../../dom.js" */
/** @import {Column} from "../../parts/basics.js" */
/** @import {Objects} from "../../parts/objects.js" */

/** @type {Record<v1.CommitState, [string, string]>} The tone and the word for the state of a commit. */
const STATES = {
  rejected: ["fail", "rejected"],
  waiting: ["warn", "waits for approval"],
  updating: ["busy", "updating"],
  running: ["ok", "running"],
  held: ["fail", "held"],
  superseded: ["skip", "superseded"],
};

/** @type {(commit: v1.SourceCommit) => [string, string]} */
const stateOf = ({ state: own = "superseded", approved_by }) => (own === "waiting" && approved_by ? ["busy", "approved"] : STATES[own]);

/**
 * @param {v1.SourceStatus} status
 * @returns {[string, string]}
 */
function summaryOf({ paused, pending, problem, commits }) {
  if (paused) return ["skip", "paused"];
  if (pending) return ["busy", "fetching"];
  if (problem) return ["fail", "cannot fetch"];
  return commits.length ? stateOf(commits[0]) : ["wait", "no commit yet"];
}

/** @param {v1.SourceStatus} status */
const nameOf = (status) => status.resource.split("/")[3];

/**
 * Only an HTTPS address becomes a link.
 * @param {string} url
 */
function repository(url) {
  const isLink = /^https:\/\/[\w.:[\]-]+(\/[!-~]*)?$/.test(url) && URL.canParse(url);
  return isLink ? h("a", { href: url, target: "_blank", rel: "noopener noreferrer" }, url) : url;
}

/** @param {v1.SourceStatus} status */
const place = ({ ref, path }) => [ref || "the default branch", path && `, folder ${path}`];

/** @type {Column<v1.SourceStatus>[]} */
const SOURCES = [
  ["Source", (row) => h("a", { href: link(`gitsources/${nameOf(row)}`) }, h("b", null, nameOf(row)))],
  [
    "State",
    (row) => [
      state(...summaryOf(row)),
      row.problem && h("p.note.fail.clamp", null, sentence(row.problem)),
      row.drift_total > 0 && h("p.note.warn", null, `${count(row.drift_total, "resource")} changed by hand`),
    ],
    "text",
  ],
  [
    "Newest commit",
    ({ commits: [own] }) =>
      own && [h("p.clamp", null, h("code", null, shortId(own.id)), " ", own.subject), h("p.note", null, own.seen_at && clock(own.seen_at))],
    "text roomy",
  ],
  ["Repository", (row) => [repository(row.url), h("p.note", null, place(row))], "text roomy"],
];

export function sources() {
  const button = () => action([icon("plus"), "Add a Git source"], METHOD, () => sourceForm(), { class: "primary" });
  return definePage({
    crumbs: [["Git sources"]],
    load() {
      reloadSoon();
      return call("GitSources/List", { tenant: app.tenant }).then(defused);
    },
    view: ({ sources: rows }) => [
      head("Git sources", { text: "Folders of repositories whose manifests the control plane applies.", actions: button() }),
      h(
        "section.card",
        null,
        rows.length
          ? table(SOURCES, rows, nameOf)
          : empty("No Git sources yet.", "A merge deploys. A commit that would remove an application waits for an approval.", button()),
      ),
    ],
  });
}

/** @param {string} name */
export const source = (name) =>
  definePage({
    crumbs: [["Git sources", "gitsources"], [name]],
    async load() {
      reloadSoon();
      const [found, status] = await Promise.all([getObject("gitsources", name), call("GitSources/GetStatus", { resource: resource(`gitsources/${name}`) })]);
      return { found, status: defused(status) };
    },
    view: ({ found, status }) => [
      header(found, status),
      status.problem &&
        h(
          "div.alert",
          { key: "problem" },
          mark("fail"),
          h(
            "p",
            null,
            h("b", null, sentence(status.problem)),
            status.problem_since && ` Since ${clock(status.problem_since)}.`,
            " Nothing is changed, and everything keeps running.",
          ),
        ),
      tabs(["status", "resources"]),
      asked("tab") === "resources"
        ? resourcesView(status)
        : h("div.split", null, h("div.stack.single", null, waiting(found, status), driftView(found, status), commitsView(status)), settings(found, status)),
    ],
  });

/**
 * @param {Objects["gitsources"]} found
 * @param {v1.SourceStatus} status
 */
function header(found, status) {
  const [{ meta }, [tone, word]] = [found, summaryOf(status)];
  return head(meta.name, {
    pills: h("span.state.pill", { class: tone }, mark(tone), capital(word)),
    text: [repository(status.url), ", ", place(status)],
    actions: [
      status.paused ? action("Resume…", METHOD, () => pause(meta, false)) : action("Sync…", "GitSources/Sync", () => sync(meta)),
      action("Edit", METHOD, () => sourceForm(found), { class: "primary" }),
      action(icon("more"), METHOD, () => more(meta, status.paused), { class: "square", "aria-label": "Pause or delete" }),
    ],
  });
}

/**
 * @param {Objects["gitsources"]} found
 * @param {v1.SourceStatus} status
 */
function waiting({ meta }, { commits, paused }) {
  const own = commits.find((commit) => commit.state === "waiting" && !commit.approved_by);
  if (!own) return null;
  return card(
    `Commit ${shortId(own.id)} waits for an approval`,
    action("Approve…", "GitSources/Approve", () => approve(meta, own.id), { class: "small end" }),
    h(
      "ul.pad.checks",
      null,
      own.removals.map((text) => h("li", null, mark("warn"), h("b", null, sentence(text)))),
    ),
    h(
      "footer.note",
      null,
      "Nothing of this commit is applied yet. If it is a mistake, push a correction.",
      paused && " An approval needs the source to be resumed.",
    ),
  );
}

/**
 * @param {Objects["gitsources"]} found
 * @param {v1.SourceStatus} status
 */
function driftView({ meta }, { drift, drift_total }) {
  /** @param {v1.Drift} own */
  const entry = ({ resource: about, by, time, deleted, changes }) =>
    h(
      "div.pad",
      { key: about },
      h("p", null, resourceLink(about, deleted), ` ${deleted ? "deleted" : "changed"} by ${author(by)}`, time && h("span.dim", null, ` at ${clock(time)}`)),
      diff(changes, 20),
    );
  const rest = drift_total > drift.length && ` ${number(drift_total - drift.length)} more resources are not listed.`;
  return (
    drift.length > 0 &&
    card(
      "Drift",
      action("Reset…", "GitSources/Sync", () => reset(meta), { class: "small end" }),
      drift.map(entry),
      h("footer.note", null, "Lines with - are from Git. A change by hand lasts until the manifest changes or the drift is reset.", rest),
    )
  );
}

/** @param {v1.ManifestError} error */
const errorView = ({ file, line, column, field, message, remedy }) =>
  h(
    "p",
    null,
    file && [h("code", null, [file, line, line && column].filter(Boolean).join(":")), " "],
    field && !message.includes(field) && [h("code", null, field), " "],
    h("b", null, sentence(message)),
    " ",
    sentence(remedy),
  );

/** @param {v1.SourceStatus} status */
function commitsView({ commits, applied }) {
  const wanted = asked("commit");
  const chosen = wanted ? commits.find((commit) => commit.id.startsWith(wanted)) : undefined;
  const lastApplied = commits.find((commit) => commit.id === applied && commit.revision > 0);
  /** @type {(title: string, isOpen: boolean, content: Child) => Child} */
  const folded = (title, open, content) => h("details", { key: title, open }, h("summary.note", null, title), content);
  /** @type {(commit: v1.SourceCommit, at: number) => Child} */
  const entry = (commit, at) => {
    const { id, errors, errors_total, warnings, removals, changed, approved_by } = commit;
    const [[tone, word], isOpen] = [stateOf(commit), chosen ? commit === chosen : at === 0];
    const rest = errors_total > errors.length && h("p", null, `and ${count(errors_total - errors.length, "more error")}`);
    /** @param {Child[]} items */
    const lines = (items) =>
      h(
        "ul.lines",
        null,
        items.map((item) => h("li", null, item)),
      );
    return h(
      "li",
      { key: `${id} ${commit.seen_at}`, "aria-current": commit === chosen && "true" },
      mark(tone),
      h(
        "div",
        null,
        h("p", null, h("code.label", { title: id }, shortId(id)), " ", h("b", null, commit.subject)),
        h(
          "p.note",
          null,
          h("span", { class: tone !== "skip" && tone }, capital(word)),
          commit === lastApplied && at > 0 && ", last applied",
          commit.author && `, by ${commit.author}`,
          commit.revision > 0 && approved_by && `, approved by ${author(approved_by)}`,
          commit.detail && `. ${sentence(commit.detail)}`,
        ),
        errors.length > 0 && folded(count(errors_total, "error"), isOpen, h("div.alert", null, mark("fail"), h("div", null, errors.map(errorView), rest))),
        removals.length > 0 &&
          (commit.state !== "waiting" || approved_by) &&
          folded(commit.revision > 0 ? "Removals" : "Reasons to wait", isOpen, lines(removals.map(sentence))),
        warnings.length > 0 &&
          folded("Warnings", isOpen, lines(warnings.map((own) => [own.resource && [resourceLink(own.resource), ": "], sentence(own.message)]))),
        changed.length > 0 && folded("Changed resources", isOpen, lines(changed.map((own) => resourceLink(own)))),
      ),
      h("time.note", null, commit.seen_at && clock(commit.seen_at)),
    );
  };
  return card(
    "Commits",
    wanted && !chosen && h("span.note", null, "The commit of this link is no longer among the newest."),
    commits.length ? h("ol.records", null, commits.map(entry)) : empty("The source has not read a commit yet."),
  );
}

/**
 * @param {Objects["gitsources"]} found
 * @param {v1.SourceStatus} status
 */
function settings({ spec: { git_source: own } }, { applied, resources, webhook_url }) {
  const limit = own.removal_limit ? `If more than ${count(own.removal_limit, "cluster")} would lose something` : "For every removal";
  return card(
    "Settings",
    null,
    facts([
      ["Applied", applied && [h("code", { title: applied }, shortId(applied)), `, ${count(resources.length, "resource")}`]],
      ["Roles", own.roles.join(", ").replaceAll("_", "-") || "operator"],
      ["Approval", limit],
      ["Looks every", duration(own.interval_ms || 60_000)],
      ["Login", own.credentials && `secret ${own.credentials}`],
    ]),
    h(
      "div.pad.form-rows",
      null,
      h("h3", null, "Webhook"),
      webhook_url && command(webhook_url),
      h(
        "p.note",
        null,
        webhook_url
          ? `Enter this address at the Git server, with the key token of the secret ${own.webhook_secret} as its secret.`
          : own.webhook_secret
            ? "The control node has not named an address."
            : "To apply a push at once, give the source a secret for webhooks.",
      ),
    ),
  );
}

/** @param {v1.SourceStatus} status */
function resourcesView({ resources, drift }) {
  if (!resources.length) return h("section.card", null, empty("The source manages nothing yet."));
  const [search, drifts] = [asked("search").trim().toLowerCase(), new Map(drift.map((own) => [own.resource, own]))];
  const rows = resources.filter((row) => `${row.resource.split("/").slice(2).join("/")} ${row.file}`.toLowerCase().includes(search));
  /** @param {v1.SourceResource} row */
  const name = (row) => {
    const own = drifts.get(row.resource);
    return [resourceLink(row.resource, own?.deleted), own && h("p.note.warn", null, `${own.deleted ? "Deleted" : "Changed"} by ${author(own.by)}`)];
  };
  /** @type {Column<v1.SourceResource>[]} */
  const columns = [
    ["Resource", name, "text"],
    ["File", (row) => h("code", null, row.file), "text"],
  ];
  return [
    h("div.filters", { role: "search" }, filterField("search", "Search")),
    h("section.card", { key: "list" }, rows.length ? table(columns, rows, (row) => row.resource) : empty("Nothing matches.")),
  ];
}
