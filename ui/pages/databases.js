// The databases, one database with its setup on each cluster, and the form that creates one.

import { definePage, link } from "../app.js";
import { h } from "../dom.js";
import { action, card, empty, head, icon } from "../parts/basics.js";
import { choicesOf, field } from "../parts/fields.js";
import { listObjects } from "../parts/objects.js";
import { offer, propose, step } from "../parts/plan.js";
import { countsText, hasFailed, resultsView, targetsText, targetsView, taskPills, taskState } from "../parts/targets.js";
import { age, author, muster } from "../text.js";
import { targetsOf } from "./deploy-request.js";
import { clusterFields, creating, ownerPage, searchable } from "./tasks.js";

/** @import * as v1 from "../v1.js" */
/** @import {Child} from "../dom.js" */
/** @import {Column} from "../parts/basics.js" */
/** @import {Objects} from "../parts/objects.js" */
/** @import {Proposal, ResourceMethod} from "../parts/plan.js" */
/** @import {TargetsForm} from "./deploy-request.js" */

/** Every change of a database needs the role of this method. */
const METHOD = "Databases/Drop";

/** @typedef {"name" | "server" | "tls" | "address" | "deployment" | "application" | "port" | "admin" | "secret" | "database" | "schema" | "owner" | "user"} DatabaseField */

function add() {
  /** @type {TargetsForm & Partial<Record<DatabaseField, string>>} */
  const values = { by: "clusters", clusters: "", selector: "", server: "deployment", tls: "prefer" };
  /** @param {DatabaseField} key */
  const given = (key) => values[key] || undefined;
  const required = { required: true };
  propose({
    title: "Create a database",
    label: "Create",
    method: METHOD,
    text: "Each cluster gets a schema and two roles on its PostgreSQL server. Their passwords are generated.",
    next: () => link(`databases/${values.name}`),
    fields: () =>
      h(
        "div.fields",
        null,
        field("Name", values, "name", { required: true, wide: true }),
        clusterFields(values),
        field("Server", values, "server", { choices: { deployment: "A deployment", address: "An address" } }),
        field("TLS", values, "tls", { choices: choicesOf(["disable", "prefer", "require", "verify-full"]) }),
        values.server === "address"
          ? field("Address", values, "address", { required: true, wide: true, placeholder: "HOST or HOST:PORT" })
          : [
              field("Deployment", values, "deployment", required),
              field("Application", values, "application", required),
              field("Port", values, "port", { wide: true, note: "Its name, if the application has several." }),
            ],
        field("Administrator", values, "admin", { placeholder: "postgres" }),
        field("Administrator's secret", values, "secret", { required: true, note: "With the key password." }),
        field("Database", values, "database", required),
        field("Schema", values, "schema", required),
        field("Owner", values, "owner", { required: true, note: "The role that owns the schema." }),
        field("User", values, "user", { required: true, note: "The role that reads and writes rows." }),
      ),
    async change() {
      const targets = await targetsOf(values);
      const { name, address, deployment, application, secret, database, schema, owner, user, tls } = values;
      const isForeign = values.server === "address";
      if (!name || ![targets, isForeign ? address : deployment && application, secret, database, schema, owner, user].every(Boolean)) return null;
      const server = isForeign ? { address } : { deployment, application, port: given("port") };
      return creating("Database", name, { targets, server, admin: { secret, user: given("admin") }, database, schema, owner, user, tls });
    },
  });
}

/** @param {v1.DatabaseServer} server */
const serverText = ({ address, deployment, application, port }) =>
  address || [h("a", { href: link(`deployments/${deployment}`) }, deployment), `/${application}`, port && `, port ${port}`];

/** @type {Column<Objects["databases"]>[]} */
const COLUMNS = [
  ["Database", ({ meta }) => h("a", { href: link(`databases/${meta.name}`) }, h("b", null, meta.name))],
  ["State", ({ status }) => taskState(status)],
  ["Clusters", ({ status }) => countsText(status), "text roomy"],
  ["Server", ({ spec }) => serverText(spec.database.server), "text roomy"],
  ["Schema", ({ spec }) => `${spec.database.database}.${spec.database.schema}`, "dim text roomy"],
  ["Age", ({ meta }) => age(meta.created_at), "dim num right"],
];

export function databases() {
  const button = () => action([icon("plus"), "Create a database"], METHOD, add, { class: "primary" });
  return definePage({
    crumbs: [["Databases"]],
    load: () => listObjects("databases"),
    view: (rows) => [
      head("Databases", { text: "Schemas and roles on the PostgreSQL server of each cluster.", actions: button() }),
      searchable(COLUMNS, rows, empty("No databases yet.", "Applications get the address and the password of a database as variables.", button())),
    ],
  });
}

/**
 * @param {v1.Meta} meta
 * @param {string} [cluster]
 */
const retry = ({ name, resource }, cluster) =>
  propose({
    title: `Retry database ${name}`,
    label: "Retry",
    method: METHOD,
    text: `It is set up again on ${cluster ?? "all clusters"}.`,
    change: () => ({ calls: [step("Tasks/Retry", { resource, cluster })], command: muster("retry", "database", name, cluster && `--cluster=${cluster}`) }),
  });

/** @param {Objects["databases"]} found */
function header({ meta, spec: { database: own }, status }) {
  const { name, resource } = meta;
  /** @type {(options: Omit<Proposal, "method" | "change">, method: ResourceMethod, words: string[]) => () => void} */
  const proposing = (options, method, words) => () =>
    propose({ method: METHOD, name, change: () => ({ calls: [step(method, { resource })], command: muster(...words) }), ...options });
  const rotate = proposing(
    { title: `Rotate the passwords of ${name}`, label: "Rotate", text: "The jobs that use them restart, on one cluster first. A freeze holds this." },
    "Databases/RotatePasswords",
    ["database", "rotate", name],
  );
  const remove = proposing(
    { title: `Delete database ${name}`, label: "Delete", text: "The schema, its data and both roles stay on the servers.", next: link("databases") },
    "Objects/Delete",
    ["delete", "database", name],
  );
  const drop = proposing(
    {
      title: `Drop database ${name}`,
      label: "Drop",
      text: `This deletes the schema ${own.schema} with all its data, and the roles ${own.owner} and ${own.user}, on all clusters. It cannot be undone.`,
      destroys: () => true,
      next: link("databases"),
    },
    "Databases/Drop",
    ["delete", "database", name, "--drop"],
  );
  const more = () => offer(name, [["Delete, and keep the data…", METHOD, remove], !status.dropping && ["Drop with all data…", METHOD, drop]]);
  return head(name, {
    pills: taskPills(status),
    text: `${countsText(status)}, by ${author(status.by)}`,
    actions: [
      !own.passwords && !status.dropping && action("Rotate passwords…", "Databases/RotatePasswords", rotate),
      action("Retry…", METHOD, () => retry(meta)),
      action("Delete or drop…", METHOD, more),
    ],
  });
}

/**
 * @param {Objects["databases"]} found
 * @returns {[string, Child][]}
 */
const settings = ({ spec: { database: own } }) => [
  ["Clusters", targetsText(own.targets)],
  ["Server", serverText(own.server)],
  ["Database", own.database],
  ["Schema", own.schema],
  ["Owner", own.owner],
  ["User", own.user],
  ["Passwords", own.passwords ? `from the secret ${own.passwords}` : "generated"],
  ["Administrator", `${own.admin.user}, with the secret ${own.admin.secret}/${own.admin.key}`],
  ["TLS", own.tls],
];

/** @param {string} name */
export const database = (name) =>
  ownerPage("databases", name, {
    title: "Databases",
    header,
    settings,
    targets({ meta }, { page, results }) {
      /** @param {v1.TaskTarget} row */
      const again = (row) =>
        hasFailed(row) && action("Retry…", METHOD, () => retry(meta, row.cluster), { class: "small", "aria-label": `Retry on ${row.cluster}` });
      const unfinished = results.filter((result) => result.state !== "SUCCEEDED");
      return [
        unfinished.length > 0 && card("Not set up yet", null, resultsView(unfinished)),
        card("Clusters", null, targetsView(page, "Cluster", [["Actions", again, "right roomy"]])),
      ];
    },
  });
