// Gives the name and the data of a dead machine to a new one, or to a spare.

import { call } from "../api.js";
import { app, resource } from "../app.js";
import { h } from "../dom.js";
import { command, table } from "../parts/basics.js";
import { field, tick } from "../parts/fields.js";
import { perform, propose, step } from "../parts/plan.js";
import { age, clock, muster } from "../text.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */

/** @type {Record<string, string>} */
const FATES = {
  restored: "is restored",
  empty: "is not restored",
  dropped: "is dropped: no job needs this copy",
  lost: "waits until you restore an earlier backup",
};

/** @type {Column<v1.ReplacedVolume>[]} */
const VOLUMES = [
  ["Volume", ({ name }) => name],
  ["Backup", ({ backup, taken_at }) => (backup ? `${backup}${taken_at ? `, ${age(taken_at)} old` : ""}` : "none"), "text"],
  ["Plan", ({ fate }) => FATES[fate ?? ""], "text"],
];

/**
 * @param {string} text
 * @param {string | undefined} line
 */
const instruction = (text, line) => (line ? [h("p", null, text), command(line)] : []);

/** @param {v1.HostReplacement} plan */
const importStep = (plan) => instruction("Import the new Kubernetes cluster under the same name.", plan.import_command);

/** @param {v1.HostReplacement} plan */
const installStep = (plan) => instruction("Once the machine has joined, install its Kubernetes.", plan.kubernetes_command);

/**
 * @param {string} host
 * @param {v1.HostReplacement} plan
 */
const offerLine = (host, plan) =>
  perform({
    title: `The new machine of ${host}`,
    label: "Create the line",
    fields: () => h("p.dim", null, `The old machine is barred. One line installs the agent on the new one. For another line, replace ${host} again.`),
    async run() {
      const { allow, agent_command, import_command } = plan;
      if (import_command && !agent_command) return importStep(plan);
      const line = agent_command ?? (await call("Programs/GetInstallLine", { tenant: app.tenant, allow, locked: !allow.includes("managed") })).line;
      const made = await call("Tokens/Create", { kind: { agent: { tenant: app.tenant, host } }, uses: 1, ttl_ms: 86_400_000 });
      const outside = `${import_command ? "Or, if the agent ran outside Kubernetes, run this" : "Run this for the new Kubernetes cluster,"} with the old agent's other flags.`;
      return [
        ...importStep(plan),
        ...instruction(
          agent_command ? outside : "Run this as root on the new machine. It needs restic to restore volumes.",
          line.replace("@TOKEN@", made.token),
        ),
        h("p.note", null, `The line has a join token. It is shown only now, and is valid until ${clock(made.expires_at)}.`),
        ...installStep(plan),
      ];
    },
  });

/** @param {string} name */
export async function replaceHost(name) {
  const { rows } = await call("Fleet/List", { tenant: app.tenant, kind: "volumes", host: name });
  const values = { spare: "", overwrite: false, allow_newer: false, powered_off: false };
  /** @type {Record<string, boolean>} */
  const skipped = Object.create(null);
  /** @type {v1.HostReplacement} */
  let planned;
  propose({
    title: `Replace ${name}`,
    label: "Replace",
    method: "Hosts/Replace",
    name,
    text: "The old machine is barred for good. Its jobs start on the other one once their data is back.",
    done: "The old machine is barred. The page Volumes shows the restores.",
    applied: () => values.spare || offerLine(name, planned),
    fields: () => [
      field("Spare host", values, "spare", { note: "A machine that waits for approval gets this host's name. Leave it empty to get an install line." }),
      rows.map((row) => tick(`Do not restore ${row.name}`, skipped, row.name)),
      tick("Return to the backup although a job has written to another copy", values, "overwrite"),
      tick("Even if a newer version wrote the backup", values, "allow_newer"),
      tick("The machine is certainly off", values, "powered_off"),
    ],
    async change() {
      const empty = Object.keys(skipped).filter((volume) => skipped[volume]);
      const request = { resource: resource(`hosts/${name}`), ...values, empty };
      const plan = await call("Hosts/Replace", { ...request, validate_only: true });
      planned = plan;
      const view = [
        plan.volumes.length > 0 && table(VOLUMES, plan.volumes, (row) => row.name),
        plan.host_paths.length > 0 && h("p.pad.warn", null, `No backup has ${plan.host_paths.join(", ")}.`),
        values.spare !== "" && plan.kubernetes_command !== undefined && h("div.pad", null, installStep(plan)),
      ];
      const ticked = Object.entries(values).map(([key, value]) => value === true && `--${key.replace("_", "-")}`);
      return {
        calls: [step("Hosts/Replace", request)],
        command: muster("host", "replace", name, values.spare && `--with=${values.spare}`, ...empty.map((volume) => `--empty=${volume}`), ...ticked),
        preview: { view, stakes: plan.volumes, isGrave: true },
      };
    },
  });
}
