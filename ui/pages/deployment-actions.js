// The changes of one deployment, each with its plan.

import { call } from "../api.js";
import { link, openDialog, resource as resourceOf } from "../app.js";
import { action, afterLoading, empty, fileDiffs } from "../parts/basics.js";
import { field, tick } from "../parts/fields.js";
import { offer, patch, propose, step } from "../parts/plan.js";
import { isLimitedIn } from "../rights.js";
import { muster } from "../text.js";

/** @import * as v1 from "../v1.js" */
/** @import {Method, RequestOf} from "../api.js" */

/**
 * @param {v1.Deployment} found
 * @param {v1.RolloutReport} report
 */
export function rollBack({ meta: { name, resource } }, { generations, rollback_to: offered }) {
  // The default names a generation: "the one before" would mean another one after somebody else's rollback.
  const values = { to: String(offered ?? ""), with_targets: false, with_data: false, reason: "" };
  const earlier = generations
    .slice(1)
    .map((generation) => [generation.generation, `${generation.generation}: ${generation.summary ?? generation.package}, ${generation.result}`]);
  const choices = { ...(offered === undefined && { "": "Choose one" }), ...(offered === 0 && { 0: "The one before" }), ...Object.fromEntries(earlier) };
  propose({
    title: `Roll back ${name}`,
    label: "Roll back",
    method: "Deployments/Rollback",
    name,
    destroys: () => values.with_data,
    done: () => values.with_data && "The rollback has begun. The tab Volumes shows the restores.",
    fields: () => [
      field("To generation", values, "to", { choices, note: !values.to && "No earlier generation with other settings is known to work." }),
      !isLimitedIn("Deployments/Rollback") && [
        tick("Also restore the targets of that generation", values, "with_targets"),
        tick("Also restore the data from before the update", values, "with_data"),
      ],
      field("Reason", values, "reason"),
    ],
    change: () =>
      values.to
        ? {
            calls: [
              step("Deployments/Rollback", {
                resource,
                generation: values.to,
                with_targets: values.with_targets,
                with_data: values.with_data || undefined,
                // The plan warns of a changed password before its button restores the data.
                allow_removal: values.with_data ? [/** @type {const} */ ("password")] : undefined,
                reason: values.reason,
              }),
            ],
            command: muster(
              "rollback",
              name,
              values.to !== "0" && `--to=${values.to}`,
              values.with_targets && "--with-targets",
              values.with_data && "--with-data",
              values.reason && `--reason=${values.reason}`,
            ),
          }
        : null,
  });
}

/**
 * The rollback that a problem offers, if it began with an update.
 * @param {v1.Problem} problem
 */
export function rollBackButton({ deployment, rollback_to }) {
  const own = { resource: resourceOf(`deployments/${deployment}`) };
  const open = afterLoading(async () => {
    const [found, report] = await Promise.all([call("Deployments/Get", own), call("Fleet/GetRollout", own)]);
    rollBack(found, { ...report, rollback_to });
  });
  return rollback_to !== undefined && action("Roll back…", "Deployments/Rollback", open, { class: "small", "aria-label": `Roll back ${deployment}` });
}

/**
 * Shows how a generation has changed the Compose files.
 * @param {v1.Deployment} found
 * @param {v1.Generation["generation"]} generation
 */
export function fileChangesButton({ meta }, generation) {
  const open = afterLoading(async () => {
    const { origin, source, diffs } = await call("Deployments/GetComposeFiles", { resource: meta.resource, generation });
    const why = origin === "git" ? `The Git source ${source} has the files.` : "The files are the same, or muster does not have both versions.";
    openDialog(`The files of ${meta.name} in generation ${generation}`, () => (diffs.length ? fileDiffs(diffs) : empty("No differences to show.", why)));
  });
  return action("File changes", "Deployments/GetComposeFiles", open, { class: "small", "aria-label": `File changes of generation ${generation}` });
}

/**
 * @param {v1.Deployment} found
 * @param {boolean} paused
 */
export function pause({ meta: { name, resource } }, paused) {
  const label = paused ? "Pause" : "Resume";
  propose({
    title: `${label} the update of ${name}`,
    label,
    method: "Deployments/PauseRollout",
    name,
    text: paused
      ? "No more clusters are updated. Updated clusters keep the new version."
      : "The update continues. A failed update restarts from its first wave.",
    change: () => ({ calls: [step("Deployments/PauseRollout", { resource, paused })], command: muster("rollout", label.toLowerCase(), name) }),
  });
}

/**
 * It names the generation on the page, so that a later one does not get this approval.
 * @param {v1.Deployment} found
 */
export const promote = ({ meta: { name, resource, generation }, spec }) =>
  propose({
    title: `Promote the update of ${name}`,
    label: "Promote",
    method: "Deployments/Promote",
    name,
    text: `Generation ${generation}, with ${spec.package}@${spec.version}, goes on to its next wave.`,
    change: () => ({
      calls: [step("Deployments/Promote", { resource, generation })],
      command: muster("rollout", "promote", name, `--generation=${generation}`),
    }),
  });

/** @param {v1.Deployment} found */
export const retry = ({ meta: { name, resource } }) =>
  propose({
    title: `Retry ${name}`,
    label: "Retry",
    method: "Deployments/Retry",
    text: "Failed and waiting jobs, and failed migrations, are tried again now. Running jobs are not affected.",
    change: () => ({ calls: [step("Deployments/Retry", { resource })], command: muster("retry", "deployment", name) }),
  });

/** @param {v1.Deployment} found */
export function more({ meta: { name, resource }, spec }) {
  const method = "Deployments/Apply";
  /** @type {(label: string, fields: object) => [string, Method, () => void]} */
  const patching = (label, fields) => [
    `${label}…`,
    method,
    () =>
      propose({
        title: `${label} ${name}`,
        label,
        method,
        name,
        change: () => ({ calls: [patch("Deployment", [name], { spec: fields })], command: muster(label.toLowerCase(), name) }),
      }),
  ];
  const values = { application: "", replicas: "", volumes: false };
  const scale = () =>
    propose({
      title: `Scale ${name}`,
      label: "Scale",
      method,
      name,
      fields: () => [
        field("Replicas in each cluster", values, "replicas", { inputmode: "numeric" }),
        field("Application", values, "application", { note: "Only needed if the package has several." }),
      ],
      change() {
        const { application, replicas } = values;
        /** @type {RequestOf<"Deployments/Scale">} */
        const request = application ? { applications: { [application]: replicas } } : { replicas };
        return replicas
          ? {
              calls: [step("Deployments/Scale", { resource, ...request })],
              command: muster("scale", name, application ? `${application}=${replicas}` : replicas),
            }
          : null;
      },
    });
  const remove = () =>
    propose({
      title: `Delete ${name}`,
      label: "Delete",
      method,
      name,
      next: link("deployments"),
      destroys: () => values.volumes,
      fields: () => tick("Also delete its volumes permanently", values, "volumes"),
      change: () => ({
        calls: [step("Deployments/Delete", { resource, volumes: values.volumes })],
        command: muster("delete", "deployment", name, values.volumes && "--volumes"),
      }),
    });
  offer(name, [
    !spec.stopped && patching("Restart", { restarts: { $increment: 1 } }),
    patching(spec.stopped ? "Start" : "Stop", { stopped: !spec.stopped }),
    Object.keys(spec.stopped_on ?? {}).length > 0 && patching("Start on all clusters", { stoppedOn: null }),
    ["Scale…", method, scale],
    ["Delete…", method, remove],
  ]);
}
