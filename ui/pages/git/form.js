// The form that adds or edits a Git source.

import { json } from "../../api.js";
import { app, link } from "../../app.js";
import { h } from "../../dom.js";
import { field } from "../../parts/fields.js";
import { getObject } from "../../parts/objects.js";
import { propose, step } from "../../parts/plan.js";
import { Seen } from "../../parts/seen.js";
import { applying, invalid, list, span, yaml } from "../../text.js";
import { creating } from "../tasks.js";

/** @import {Objects} from "../../parts/objects.js" */

/** A change of a source needs the role of this method. The plan tells if the caller lacks one of the source's own roles. */
export const METHOD = "GitSources/Sync";

const LABELS = {
  url: "Repository",
  ref: "Branch, tag or commit",
  path: "Folder",
  credentials: "Secret with the login",
  webhookSecret: "Secret for webhooks",
  roles: "Roles",
  removalLimit: "Removal limit",
  interval: "Look every",
  ca: "Certificates to trust",
};

/** @typedef {Record<keyof typeof LABELS, string>} Values */

/**
 * @param {Objects["gitsources"]} [found]
 * @returns {Values}
 */
function valuesOf(found) {
  const own = found?.spec.git_source;
  return {
    url: own?.url ?? "",
    ref: own?.ref ?? "",
    path: own?.path ?? "",
    credentials: own?.credentials ?? "",
    webhookSecret: own?.webhook_secret ?? "",
    roles: own?.roles.join(", ").replaceAll("_", "-") ?? "",
    removalLimit: own?.removal_limit ? String(own.removal_limit) : "",
    interval: own?.interval_ms ? span(own.interval_ms) : "",
    ca: own?.ca ?? "",
  };
}

/**
 * The fields of the manifest. Null stands for the default.
 * @param {Values} values
 * @returns {Record<string, unknown>}
 */
function specOf(values) {
  if (!/^\d{0,9}$/.test(values.removalLimit.trim())) throw invalid("the removal limit is not a number of clusters", "write a whole number, such as 0");
  const texts = Object.fromEntries(Object.entries(values).map(([key, text]) => [key, text.trim() || null]));
  return { ...texts, roles: list(values.roles).length ? list(values.roles) : null, removalLimit: Number(values.removalLimit) || null };
}

/** @param {Objects["gitsources"]} [found] The source to edit. */
export function sourceForm(found) {
  const [values, named] = [valuesOf(found), { name: found?.meta.name ?? "" }];
  /** @type {(present: Objects["gitsources"], merge: import("../../parts/merge.js").Merge) => void} */
  const adopt = (present, merge) => {
    const fields = merge.fields([valuesOf(found), values, valuesOf(present)], LABELS);
    if (merge.open.length) return;
    Object.assign(values, fields);
    found = present;
  };
  const seen = new Seen("Git source", found ? [found] : [], (name) => getObject("gitsources", name), adopt);
  /** @type {(key: keyof Values, options: Parameters<typeof field>[3]) => import("../../dom.js").Child} */
  const input = (key, options) => field(LABELS[key], values, key, options);
  const fields = () =>
    h(
      "div.fields",
      null,
      !found && field("Name", named, "name", { required: true, wide: true }),
      input("url", { required: true, wide: true, placeholder: "https://git.example.com/acme/fleet.git" }),
      input("ref", { placeholder: "the default branch" }),
      input("path", { placeholder: "the whole repository" }),
      input("credentials", { note: "With the keys username and password, or sshKey and knownHosts." }),
      input("webhookSecret", { note: "With the key token." }),
      input("roles", { placeholder: "operator", note: "Commits are applied with them. You need them too." }),
      input("removalLimit", { placeholder: "0", inputmode: "numeric", note: "A commit that takes something from more clusters waits for an approval." }),
      input("interval", { placeholder: "1m" }),
      input("ca", { wide: true, rows: 2, note: "In PEM, if the control nodes do not trust the server already." }),
      seen.view(),
    );

  async function change() {
    const [{ name }, spec] = [named, specOf(values)];
    if (!name || !spec.url) return null;
    if (!found) return creating("GitSource", name, Object.fromEntries(Object.entries(spec).filter(([, value]) => value !== null)));
    const revision = await seen.check(name);
    // Only the changed fields are sent, so that those which the form lacks stay.
    const before = specOf(valuesOf(found));
    const changed = Object.entries(spec).filter(([key, value]) => JSON.stringify(value) !== JSON.stringify(before[key]));
    if (revision === null || !changed.length) return null;
    const document = { apiVersion: "muster/v1", kind: "GitSource" };
    const text = json({ ...document, metadata: { name, revision }, spec: Object.fromEntries(changed) });
    return {
      calls: [step("Apply/ApplyManifests", { tenant: app.tenant, mode: "patch", files: [{ name: "form", text }] })],
      command: applying(yaml({ ...document, metadata: { name }, spec: { ...spec, paused: found.spec.git_source.paused || null } })),
    };
  }

  propose({
    title: found ? `Edit Git source ${named.name}` : "Add a Git source",
    label: found ? "Save" : "Add",
    method: METHOD,
    text: found
      ? "The source then reads its folder again, and applies what has changed."
      : "The manifests in the folder are applied at once, and again after every commit that changes them.",
    fields,
    change,
    next: () => link(`gitsources/${named.name}`),
  });
}
