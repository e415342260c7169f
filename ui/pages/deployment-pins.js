// The pins of a deployment's clusters, and the dialogs that set and end them.

import { call } from "../api.js";
import { app, link } from "../app.js";
import { h } from "../dom.js";
import { action, card, table } from "../parts/basics.js";
import { field, tick } from "../parts/fields.js";
import { propose, step } from "../parts/plan.js";
import { author, clock, defused, muster } from "../text.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */

/**
 * @param {v1.Deployment} found
 * @param {v1.RolloutReport} report
 */
export function pin({ meta: { name, resource } }, { generations }) {
  const values = { cluster: "", to: "keep", with_data: false, reason: "" };
  const earlier = generations.slice(1).map(({ generation, summary, package: version }) => [generation, `Generation ${generation}: ${summary ?? version}`]);
  const choices = { keep: "The version that it runs", before: "The version before that", ...Object.fromEntries(earlier) };
  /** @type {string[]} */
  let clusters = [];
  // The form works without suggestions too.
  call("Fleet/List", { tenant: app.tenant, kind: "targets", deployment: name }).then(
    ({ rows }) => {
      clusters = rows.map((row) => row.cluster || row.name);
      app.draw();
    },
    () => {},
  );
  propose({
    title: `Pin or roll back one cluster of ${name}`,
    label: () => (values.to === "keep" ? "Pin" : values.with_data ? "Roll back and restore the data" : "Roll back"),
    method: "Deployments/Pin",
    name,
    text: "The cluster gets no update until you unpin it. Changed secrets still reach it.",
    destroys: () => values.to !== "keep" && values.with_data,
    fields: () => [
      field("Cluster", values, "cluster", { suggestions: clusters }),
      field("To", values, "to", { choices }),
      values.to !== "keep" && tick("Also restore its data from before the update", values, "with_data"),
      field("Reason", values, "reason"),
    ],
    change() {
      const { cluster, to, reason } = values;
      const roll_back = to !== "keep";
      const generation = roll_back && to !== "before" ? to : undefined;
      const with_data = roll_back && values.with_data;
      // The plan warns of a changed password before its button restores the data.
      const allow_removal = with_data ? [/** @type {const} */ ("password")] : undefined;
      const verb = roll_back ? ["rollback"] : ["rollout", "pin"];
      return cluster
        ? {
            calls: [step("Deployments/Pin", { resource, cluster, roll_back, generation, with_data, reason, allow_removal })],
            command: muster(
              ...verb,
              name,
              `--cluster=${cluster}`,
              generation && `--to=${generation}`,
              with_data && "--with-data",
              reason && `--reason=${reason}`,
            ),
          }
        : null;
    },
  });
}

/**
 * @param {v1.Deployment} found
 * @param {string} cluster
 */
const unpin = ({ meta: { name, resource } }, cluster) =>
  propose({
    title: `Unpin ${cluster}`,
    label: "Unpin",
    method: "Deployments/Unpin",
    name,
    text: "The cluster gets the version of the others. If that fails there, it returns to its pin.",
    change: () => ({ calls: [step("Deployments/Unpin", { resource, cluster })], command: muster("rollout", "unpin", name, `--cluster=${cluster}`) }),
  });

/** @param {v1.Deployment} found */
export function pinsView(found) {
  /** @type {Column<v1.SitePin>[]} */
  const columns = [
    ["Cluster", ({ cluster }) => h("a", { href: link(`clusters/${cluster}`) }, h("b", null, cluster))],
    ["Version", ({ generation, package: version }) => `${version}, generation ${generation}`],
    ["Reason", ({ reason }) => defused(reason), "dim roomy"],
    ["Since", ({ by, at }) => [`${author(by)}, `, at && clock(at)], "dim roomy"],
    [
      "Action",
      ({ cluster }) => action("Unpin…", "Deployments/Unpin", () => unpin(found, cluster), { class: "small", "aria-label": `Unpin ${cluster}` }),
      "right",
    ],
  ];
  const pins = found.pins ?? [];
  return (
    pins.length > 0 &&
    card(
      "Pinned clusters",
      null,
      table(columns, pins, ({ cluster }) => cluster),
    )
  );
}
