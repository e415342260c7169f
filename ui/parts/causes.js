// The changes that came just before a problem and touched its clusters.

import { call } from "../api.js";
import { app } from "../app.js";
import { h } from "../dom.js";
import { may } from "../rights.js";
import { author, clock, count, defused } from "../text.js";
import { diff } from "./basics.js";
import { Lazy } from "./lazy.js";
import { authorLink, resourceLink } from "./names.js";

/** @import * as v1 from "../v1.js" */

const CHANGES_MAX = 3;

/** @type {Lazy<v1.ResourceChange[]>} It outlasts the page, because the time before a problem does not change. */
const found = new Lazy(30_000);

/**
 * @param {string} tenant
 * @param {string} problem
 */
const load = async (tenant, problem) => defused((await call("History/ListChanges", { tenant, problem, page_size: CHANGES_MAX })).changes);

/** @param {v1.ResourceChange} change */
const entry = ({ revision, time, caller, resource, action, changes, changes_total, reason }) =>
  h(
    "div",
    { key: `${revision} ${resource}` },
    h(
      "p.clamp",
      null,
      time && [h("time", null, clock(time)), " "],
      resourceLink(resource, action === "deleted"),
      [` ${action} by `, authorLink(caller)],
      reason && `: “${reason}”`,
    ),
    changes.length > 0 && h("details", null, h("summary.note", null, count(changes_total, "field")), diff(changes, 50)),
  );

/** @param {v1.Problem} problem */
export function causesView({ id, since }) {
  const { tenant } = app;
  const changes = since && may("History/ListChanges") ? found.get(`${tenant} ${id}`, since, () => load(tenant, id)) : undefined;
  if (!changes?.length) return null;
  // The halt of an update is a change too, but it only repeats the problem.
  const { resource, action, caller } = changes.find((change) => change.caller !== "system") ?? changes[0];
  const line = [resourceLink(resource, true), ` ${action} by ${author(caller)}`, changes.length > 1 && `, and ${changes.length - 1} more`];
  return h("details.causes", { "aria-label": "Changed just before" }, h("summary.note.cut", null, "Changed just before: ", line), changes.map(entry));
}
