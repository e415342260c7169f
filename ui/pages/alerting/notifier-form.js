// The form that creates or edits a notifier, with the values of its secret. No page gets those back.

import { hex, json } from "../../api.js";
import { app, resource } from "../../app.js";
import { h } from "../../dom.js";
import { mark } from "../../parts/basics.js";
import { field, tick } from "../../parts/fields.js";
import { getObject } from "../../parts/objects.js";
import { propose, step } from "../../parts/plan.js";
import { merged, Seen } from "../../parts/seen.js";
import { parseSelector } from "../../parts/selector.js";
import { may } from "../../rights.js";
import { applying, invalid, list, muster, pairs, span, yaml } from "../../text.js";
import { creating } from "../tasks.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Objects} from "../../parts/objects.js" */
/** @import {Change} from "../../parts/plan.js" */

/** A change of a notifier needs the role of this method. */
export const METHOD = "Notifiers/Test";

/** @type {Record<v1.NotifierType, string>} */
export const TYPES = { slack: "Slack", teams: "Microsoft Teams", webhook: "Webhook", alertmanager: "Alertmanager", pagerduty: "PagerDuty", mail: "Mail" };

const HEALTHS = /** @type {const} */ (["failing", "lost", "degraded"]);
const LABELS = { url: "Address", token: "Token", signingKey: "Signing key" };

/** @type {Record<string, (keyof typeof LABELS)[]>} The keys of the secret that each type reads. It needs the first. */
const KEYS = { slack: ["url"], teams: ["url"], webhook: ["url", "token", "signingKey"], alertmanager: ["url", "token"], pagerduty: ["token", "url"], mail: [] };

/** @param {Objects["notifiers"]} [found] */
function valuesOf(found) {
  const own = found?.spec.notifier;
  return {
    name: found?.meta.name ?? "",
    type: own?.type ?? "slack",
    secret: own?.secret ?? "",
    to: own?.to.join(", ") ?? "",
    selector: pairs(own?.selector ?? {})
      .sort()
      .join(", "),
    health: Object.fromEntries(HEALTHS.map((health) => [health, own?.health.includes(health) ?? true])),
    for: own?.for_ms === undefined ? "" : span(own.for_ms),
    logLines: String(own?.log_lines || ""),
    heartbeat: own?.heartbeat ?? "",
    controlPlane: own?.control_plane ?? false,
  };
}

/**
 * The fields of the manifest. Null stands for the default.
 * @param {ReturnType<typeof valuesOf>} values
 * @param {Record<string, string>} [selector]
 */
const specOf = (values, selector = {}) => ({
  type: values.type,
  secret: values.type === "mail" ? null : values.secret.trim() || values.name,
  to: values.type === "mail" ? list(values.to) : null,
  selector,
  health: HEALTHS.filter((health) => values.health[health]),
  for: values.for.trim() || null,
  // A text that is no number goes to the node as it is, which rejects it.
  logLines: /^\d+$/.test(values.logLines.trim()) ? Number(values.logLines) : values.logLines.trim() || null,
  heartbeat: values.heartbeat.trim() || null,
  controlPlane: values.controlPlane || null,
});

/**
 * Sends only the changed fields, so that those which the form lacks stay.
 * @param {{name: string, revision: number}} metadata
 * @param {ReturnType<typeof specOf>} before
 * @param {ReturnType<typeof specOf>} after
 * @returns {Change}
 */
function editing(metadata, before, after) {
  /** @type {(old: object, own: object) => Record<string, unknown>} */
  const changed = (old, own) =>
    Object.fromEntries(Object.entries(own).filter(([key, value]) => JSON.stringify(value) !== JSON.stringify(Reflect.get(old, key))));
  const spec = changed(before, after);
  const removed = Object.fromEntries(Object.keys(before.selector).map((key) => [key, null]));
  if (spec.selector) spec.selector = changed(before.selector, { ...removed, ...after.selector });
  const command = applying(yaml({ apiVersion: "muster/v1", kind: "Notifier", metadata: { name: metadata.name }, spec: after }));
  const text = json({ apiVersion: "muster/v1", kind: "Notifier", metadata, spec });
  const patch = step("Apply/ApplyManifests", { tenant: app.tenant, mode: "patch", files: [{ name: "form", text }] });
  return Object.keys(spec).length ? { calls: [patch], command } : { calls: [], command: "" };
}

/**
 * @param {Objects["secrets"][]} secrets
 * @param {Objects["notifiers"]} [found] The notifier to edit.
 */
export function notifierForm(secrets, found) {
  const values = valuesOf(found);
  const typed = { url: "", token: "", signingKey: "" };
  const dropped = { url: false, token: false, signingKey: false };
  const seenSecrets = new Seen("secret", secrets, (name) => getObject("secrets", name));
  /** @type {(present: Objects["notifiers"], merge: import("../../parts/merge.js").Merge) => void} */
  const adopt = (present, merge) => {
    const [before, theirs] = [valuesOf(found), valuesOf(present)];
    const sides = [before, values, theirs];
    // Recipients belong to the type, so they can be joined only while it stays.
    const texts = sides.map(({ type, to }) => (type === "mail" ? `Mail to ${list(to).join(", ")}` : TYPES[type]));
    const isMail = sides.every(({ type }) => type === "mail");
    const { type, to } = isMail ? { type: values.type, to: merge.names(sides.map((side) => side.to)) } : sides[merge.side("Type", texts)];
    const labels = {
      secret: "Secret",
      selector: "With all these labels",
      for: "After a problem has lasted",
      logLines: "Last log lines",
      heartbeat: "Heartbeat",
    };
    const fields = merge.fields(sides, labels);
    const { controlPlane } = values.controlPlane === before.controlPlane ? theirs : values;
    if (merge.open.length) return;
    Object.assign(values, fields, { type, to, controlPlane, health: merged(before.health, values.health, theirs.health) });
    found = present;
  };
  const seen = new Seen("notifier", found ? [found] : [], (name) => getObject("notifiers", name), adopt);
  const stored = () => seenSecrets.rows.get(specOf(values).secret ?? "")?.spec.secret;
  const has = (/** @type {string} */ key) => stored()?.keys.includes(key) ?? false;
  const toRemove = () => KEYS[values.type].slice(1).filter((key) => dropped[key] && has(key));
  const toSet = () => KEYS[values.type].filter((key) => typed[key] && !toRemove().includes(key));
  /** Whether it replaces values that are not only this notifier's own. */
  const destroys = () =>
    [...toSet(), ...toRemove()].some(has) && (specOf(values).secret !== found?.spec.notifier.secret || (stored()?.used_by.length ?? 0) > 1);

  /** @param {keyof typeof LABELS} key The stored token is not sent to a new address. */
  const isRequired = (key) => (has(key) ? key === "token" && toSet().includes("url") : key === KEYS[values.type][0]);
  /** @param {keyof typeof LABELS} key */
  const labelOf = (key) => (key === "token" && values.type === "pagerduty" ? "Integration key" : LABELS[key]);

  /** @param {keyof typeof LABELS} key */
  const secretField = (key) => [
    field(labelOf(key), typed, key, {
      wide: true,
      type: "password",
      autocomplete: "new-password",
      required: isRequired(key),
      disabled: toRemove().includes(key),
      placeholder:
        has(key) && !isRequired(key) ? "stored; leave empty to keep it" : key === "url" && (isRequired(key) ? "https://" : "only for an account in the EU"),
    }),
    key !== KEYS[values.type][0] && has(key) && h("div.wide", { key }, tick(`Remove the stored ${LABELS[key].toLowerCase()}`, dropped, key)),
  ];
  const warning = () =>
    `This replaces values of the existing secret ${specOf(values).secret}, which is used by ${stored()?.used_by.slice(0, 5).join(", ") || "nothing"}.`;
  const fields = () =>
    h(
      "div.fields",
      null,
      !found && field("Name", values, "name", { required: true }),
      field("Type", values, "type", { choices: TYPES }),
      KEYS[values.type].map(secretField),
      values.type === "mail"
        ? field("Recipients", values, "to", {
            wide: true,
            required: true,
            lines: true,
            placeholder: "ops@example.com",
            note: "The mail relay is a setting of the control nodes.",
          })
        : field("Secret", values, "secret", {
            wide: true,
            placeholder: values.name,
            note: "The name of the secret that stores these values. They cannot be read back.",
          }),
      destroys() && h("p.alert.wide", null, mark("warn"), warning()),
      field("With all these labels", values, "selector", { placeholder: "environment=production" }),
      field("After a problem has lasted", values, "for", { placeholder: "5m" }),
      field("Last log lines", values, "logLines", { inputmode: "numeric", placeholder: "0", note: "Up to 20 for a failed job, with secrets masked." }),
      field("Heartbeat", values, "heartbeat", {
        suggestions: secrets.filter(({ spec }) => spec.secret.keys.includes("url")).map(({ meta }) => meta.name),
        placeholder: "none",
        note: "A secret with the url of a dead man's switch.",
      }),
      h(
        "div.row.wrap.wide.ticks",
        { role: "group", "aria-label": "Problems to send" },
        h("b", null, "Send"),
        HEALTHS.map((health) => tick(health === "lost" ? "out of contact" : health, values.health, health)),
        !specOf(values).health.length && h("span.note.fail", null, "Choose at least one."),
      ),
      // Like a backup, this needs an admin of the whole control plane.
      may("ControlPlane/Backup") && h("div.wide", null, tick("Also send the problems of the control plane", values, "controlPlane")),
      seen.view(),
      seenSecrets.view(),
    );

  async function change() {
    const spec = specOf(values, await parseSelector(values.selector));
    const padded = toSet().find((key) => typed[key] !== typed[key].trim());
    if (padded) throw invalid(`the ${labelOf(padded).toLowerCase()} begins or ends with white space`, "remove it");
    const [needed] = KEYS[values.type];
    const hasReceiver = spec.to ? spec.to.length > 0 : has(needed) || toSet().includes(needed);
    if (!values.name || !hasReceiver || !spec.health.length) return null;
    const filled = Object.fromEntries(Object.entries(spec).filter(([, value]) => value !== null));
    const changesSecret = toSet().length + toRemove().length > 0;
    if (!changesSecret) seenSecrets.conflict = null;
    const [revision, if_revision] = await Promise.all([found ? seen.check(values.name) : 0, changesSecret ? seenSecrets.check(spec.secret ?? "") : 0]);
    if (revision === null || if_revision === null) return null;
    const { calls, command } = found
      ? editing({ name: values.name, revision }, specOf(valuesOf(found), found.spec.notifier.selector), spec)
      : creating("Notifier", values.name, filled);
    const encoded = Object.fromEntries(toSet().map((key) => [key, hex(new TextEncoder().encode(typed[key]))]));
    // The secret comes last: it must stay as it is if the notifier is rejected.
    const secret = changesSecret
      ? [step("Secrets/Set", { resource: resource(`secrets/${spec.secret}`), values: encoded, remove: toRemove(), if_revision })]
      : [];
    const commands = [
      command,
      ...toSet().map((key) => `${muster("secret", "set", spec.secret, key)} < FILE`),
      ...toRemove().map((key) => muster("secret", "set", spec.secret, `--remove=${key}`)),
    ];
    return calls.length + secret.length > 0 ? { calls: [...calls, ...secret], command: commands.filter(Boolean).join("\n") } : null;
  }

  propose({ title: found ? `Edit notifier ${values.name}` : "Create a notifier", label: found ? "Save" : "Create", method: METHOD, fields, change, destroys });
}
