// Changes the labels and secrets from which one site gets the variables of a Compose project.

import { call, hex } from "../api.js";
import { app, resource } from "../app.js";
import { h } from "../dom.js";
import { field } from "../parts/fields.js";
import { patch, propose, step } from "../parts/plan.js";
import { muster, pairs } from "../text.js";

/** @import * as v1 from "../v1.js" */

const LABEL = /\$\{cluster\.labels\.([\w./-]+?)(?::-[^}]*)?\}/g;

/**
 * The variables that use each label of a cluster.
 * @param {Record<string, v1.Value>} variables
 */
function labelsIn(variables) {
  /** @type {Map<string, string[]>} */
  const users = new Map();
  for (const [variable, value] of Object.entries(variables)) {
    for (const [, key] of typeof value === "string" ? value.matchAll(LABEL) : []) users.set(key, [...(users.get(key) ?? []), variable]);
  }
  return [...users];
}

/**
 * The secret of each variable on a cluster. Those whose names still have a placeholder are left out.
 * @param {Record<string, v1.Value>} variables
 * @param {v1.Cluster} cluster
 * @param {Record<string, string>} labels Those that it will have.
 */
function secretsIn(variables, { meta }, labels) {
  return Object.entries(variables).flatMap(([variable, value]) => {
    const reference = typeof value === "object" && value.secret_ref;
    if (!reference) return [];
    const name = reference.name.replaceAll(`\${cluster.name}`, meta.name).replace(LABEL, (whole, key) => labels[key] || whole);
    return name.includes("$") ? [] : [{ variable, name, key: reference.key, isShared: !reference.name.includes(`\${cluster.name}`) }];
  });
}

/**
 * @param {string} deployment
 * @param {Record<string, v1.Value>} variables
 */
export async function siteValues(deployment, variables) {
  const { rows } = await call("Fleet/List", { tenant: app.tenant, kind: "targets", deployment });
  const clusters = rows.map((row) => row.cluster || row.name);
  const values = { cluster: clusters.length === 1 ? clusters[0] : "" };
  /** @type {{cluster: v1.Cluster, labels: Record<string, string>, secrets: Record<string, string>} | null} */
  let site = null;
  const fields = () => {
    const choice = field("Cluster", values, "cluster", { required: true, suggestions: clusters });
    if (site?.cluster.meta.name !== values.cluster) return choice;
    const { cluster, labels, secrets } = site;
    return [
      choice,
      labelsIn(variables).map(([key, users]) => field(`Label ${key}`, labels, key, { note: `For ${users.join(", ")}.` })),
      secretsIn(variables, cluster, labels).map(({ variable, name, key, isShared }) =>
        field(variable, secrets, variable, {
          exact: true,
          type: "password",
          autocomplete: "new-password",
          placeholder: "unchanged",
          note: [`The value ${key} of the secret ${name}.`, isShared && h("b", null, " Other sites may use it too.")],
        }),
      ),
    ];
  };
  async function change() {
    const name = values.cluster;
    if (!name) return null;
    if (site?.cluster.meta.name !== name) {
      const cluster = await call("Clusters/Get", { resource: resource(`clusters/${name}`) });
      if (name !== values.cluster) return null;
      site = { cluster, labels: { ...cluster.meta.labels }, secrets: {} };
    }
    const { cluster, labels, secrets } = site;
    const changed = Object.entries(labels).filter(([key, value]) => value !== (cluster.meta.labels[key] ?? ""));
    const words = changed.map(([key, value]) => (value ? pairs({ [key]: value })[0] : `${key}-`));
    const entered = secretsIn(variables, cluster, labels).filter(({ variable }) => secrets[variable]);
    // One call for each secret, so that a user and its password change together.
    const sets = [...new Set(entered.map((entry) => entry.name))].map((secret) => {
      const all = entered.filter((entry) => entry.name === secret);
      const given = Object.fromEntries(all.map(({ variable, key }) => [key, hex(new TextEncoder().encode(secrets[variable]))]));
      const command = muster("secret", "set", secret, ...all.map(({ key }) => `--from-file=${key}=FILE`));
      return { request: step("Secrets/Set", { resource: resource(`secrets/${secret}`), values: given }), command };
    });
    const label = patch("Cluster", [name], { labels: Object.fromEntries(changed.map(([key, value]) => [key, value || null])) });
    // The labels come first, because their guard would see a secret of the same form as somebody else's change.
    const all = [...(changed.length ? [{ request: label, command: muster("cluster", "label", name, ...words) }] : []), ...sets];
    return all.length ? { calls: all.map((entry) => entry.request), command: all.map((entry) => entry.command).join("\n") } : null;
  }
  propose({
    title: `Values of ${deployment} at one site`,
    label: "Change",
    method: "Clusters/Apply",
    name: deployment,
    text: "The services that use a changed value restart at this site.",
    done: "The values are stored. The site gets them as an update.",
    fields,
    change,
  });
}
