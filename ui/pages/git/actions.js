// The actions on a Git source, each with its plan.

import { call } from "../../api.js";
import { link } from "../../app.js";
import { h } from "../../dom.js";
import { diff, mark } from "../../parts/basics.js";
import { tick } from "../../parts/fields.js";
import { offer, patch, propose, step } from "../../parts/plan.js";
import { author, count, defused, muster, sentence, shortId, some } from "../../text.js";
import { METHOD } from "./form.js";

/** @import * as v1 from "../../v1.js" */
/** @import {RequestOf} from "../../api.js" */
/** @import {Child} from "../../dom.js" */
/** @import {Preview} from "../../parts/plan.js" */

const NAMES_MAX = 20;

/** @param {string} resource */
const local = (resource) => resource.split("/").slice(2).join("/");

/**
 * The parts of the plan of a commit that other plans lack.
 * @param {v1.SourcePlan} plan
 */
function lossesView({ removals, deleted, released, overwritten }) {
  /** @type {(tone: string, title: string, ...more: Child[]) => Child} */
  const item = (tone, title, ...more) => h("li", null, mark(tone), h("div", null, h("b", null, title), more));
  /** @param {string[]} resources */
  const names = (resources) => h("p.note", null, some(resources.map(local), resources.length, NAMES_MAX));
  const items = [
    ...removals.map(({ text, clusters, clusters_total }) =>
      item("fail", sentence(text), clusters_total > 0 && h("p.note", null, some(clusters, clusters_total))),
    ),
    deleted.length > 0 && item("fail", `Deletes ${count(deleted.length, "resource")}`, names(deleted)),
    released.length > 0 && item("skip", `Keeps ${count(released.length, "resource")} that the source then no longer manages`, names(released)),
    ...overwritten.map(({ resource, by, changes }) =>
      item(
        "warn",
        `Undoes the change of ${local(resource)} by ${author(by)}`,
        diff(changes.map(({ field, before, after }) => ({ field, before: after, after: before }))),
      ),
    ),
  ];
  return items.some(Boolean) && h("ul.pad.checks.removals", { key: "removals" }, items);
}

/**
 * @param {RequestOf<"GitSources/GetPlan">} request
 * @returns {Promise<{plan: v1.SourcePlan, preview: Preview}>}
 */
async function planOf(request) {
  const plan = defused(await call("GitSources/GetPlan", request));
  const { commit, plan_id, removals, deleted, released, overwritten } = plan;
  const waits = request.reset && plan.waits && h("p.alert", null, mark("warn"), "This then waits for an approval.");
  const view = [h("div.pad.form-rows", { key: "commit" }, h("p", null, "The plan of commit ", h("code", null, shortId(commit))), waits), lossesView(plan)];
  const stakes = [commit, plan_id, removals, deleted, released, overwritten];
  return { plan, preview: { answer: plan.changes, view, stakes, isGrave: removals.length + deleted.length > 0 } };
}

/**
 * @param {v1.Meta} meta
 * @param {string} commit A commit that arrives while the dialog is open is not approved in its place.
 */
export function approve({ name, resource }, commit) {
  const values = { keep: false };
  propose({
    title: `Approve commit ${shortId(commit)} of ${name}`,
    label: "Approve",
    method: "GitSources/Approve",
    name,
    done: `Commit ${shortId(commit)} is approved. The source applies it now.`,
    fields: () => [
      tick("Keep the resources that the commit lacks", values, "keep"),
      h("p.note", null, "They then keep running without the source. A changed manifest, such as one with another selector, still takes effect."),
    ],
    async change() {
      const { keep } = values;
      const { plan, preview } = await planOf({ resource, commit, keep });
      return {
        calls: [step("GitSources/Approve", { resource, commit: plan.commit, plan_id: plan.plan_id, keep })],
        command: muster("source", "approve", name, shortId(commit), keep && "--keep"),
        preview,
      };
    },
  });
}

/** @param {v1.Meta} meta */
export const sync = ({ name, resource }) =>
  propose({
    title: `Sync ${name}`,
    label: "Sync",
    method: "GitSources/Sync",
    text: "The source looks for a new commit now, and applies it as usual.",
    done: "The source is fetching. Its page shows the result.",
    change: () => ({ calls: [step("GitSources/Sync", { resource })], command: muster("source", "sync", name) }),
  });

/** @param {v1.Meta} meta */
export const reset = ({ name, resource }) =>
  propose({
    title: `Reset the drift of ${name}`,
    label: "Reset",
    method: "GitSources/Sync",
    name,
    text: "The resources that were changed by hand get their values from Git again.",
    done: "The source is fetching. Its page shows the result.",
    change: async () => ({
      calls: [step("GitSources/Sync", { resource, reset: true })],
      command: muster("source", "sync", name, "--reset"),
      preview: (await planOf({ resource, reset: true })).preview,
    }),
  });

/**
 * @param {v1.Meta} meta
 * @param {boolean} paused
 */
export function pause({ name }, paused) {
  const label = paused ? "Pause" : "Resume";
  propose({
    title: `${label} ${name}`,
    label,
    method: METHOD,
    text: paused ? "New commits are not applied. Everything keeps running, and updates that have begun continue." : "The newest commit is then applied.",
    change: () => ({ calls: [patch("GitSource", [name], { spec: { paused } })], command: muster("source", label.toLowerCase(), name) }),
  });
}

/** @param {v1.Meta} meta */
const remove = ({ name, resource }) =>
  propose({
    title: `Delete Git source ${name}`,
    label: "Delete",
    method: METHOD,
    name,
    text: "Everything keeps running. The resources of the source stay as they are, and no longer follow the repository.",
    next: link("gitsources"),
    change: () => ({ calls: [step("Objects/Delete", { resource })], command: muster("delete", "gitsource", name) }),
  });

/**
 * @param {v1.Meta} meta
 * @param {boolean} paused
 */
export const more = (meta, paused) =>
  offer(meta.name, [
    [paused ? "Resume…" : "Pause…", METHOD, () => pause(meta, !paused)],
    ["Delete…", METHOD, () => remove(meta)],
  ]);
