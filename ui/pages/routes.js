// The routes, and the form that creates one.

import { definePage, link } from "../app.js";
import { h } from "../dom.js";
import { action, empty, head, icon } from "../parts/basics.js";
import { field, tick } from "../parts/fields.js";
import { listObjects } from "../parts/objects.js";
import { propose } from "../parts/plan.js";
import { deleteButton } from "./registry.js";
import { creating, searchable } from "./tasks.js";

/** @import {Column} from "../parts/basics.js" */
/** @import {Objects} from "../parts/objects.js" */

/** A change of a route needs the role of this method. */
const METHOD = "Packages/Apply";

function add() {
  /** @type {{stripPrefix: boolean} & Partial<Record<"name" | "host" | "path" | "deployment" | "application" | "port" | "tlsSecret", string>>} */
  const values = { stripPrefix: false };
  propose({
    title: "Create a route",
    label: "Create",
    method: METHOD,
    text: "It applies on the clusters of its deployment, in the proxies that read their routes.",
    fields: () => [
      h(
        "div.fields",
        null,
        field("Name", values, "name", { required: true, wide: true }),
        field("Host", values, "host", { placeholder: "any host" }),
        field("Path prefix", values, "path", { placeholder: "/" }),
        field("Deployment", values, "deployment", { required: true }),
        field("Application", values, "application", { placeholder: values.deployment }),
        field("Port", values, "port", { placeholder: "http" }),
        field("TLS secret", values, "tlsSecret", { note: "With the keys tls.crt and tls.key." }),
      ),
      tick("Remove the prefix from the path", values, "stripPrefix"),
    ],
    change() {
      const { name, ...spec } = values;
      return name && spec.deployment ? creating("Route", name, Object.fromEntries(Object.entries(spec).filter(([, value]) => value))) : null;
    },
  });
}

/** @type {Column<Objects["routes"]>[]} */
const COLUMNS = [
  ["Route", ({ meta }) => h("b", null, meta.name)],
  ["Requests", ({ spec: { route } }) => `${route.tls_secret ? "https://" : ""}${route.host || "*"}${route.path}`, "text"],
  [
    "Backend",
    ({ spec: { route } }) => [
      h("a", { href: link(`deployments/${route.deployment}`) }, route.deployment),
      `/${route.application ?? route.deployment}, port ${route.port}`,
    ],
    "text roomy",
  ],
  ["Problem", ({ problem }) => problem || h("span.dim", null, "none"), "text"],
  ["Actions", ({ meta }) => deleteButton("route", "Objects/Delete", meta), "right"],
];

export function routes() {
  const button = () => action([icon("plus"), "Create a route"], METHOD, add, { class: "primary" });
  return definePage({
    crumbs: [["Routes"]],
    load: () => listObjects("routes"),
    view: (rows) => [
      head("Routes", { text: "Host names and paths that map to applications, for Traefik or nginx on each cluster.", actions: button() }),
      searchable(COLUMNS, rows, empty("No routes yet.", "A route sends requests to the ready replicas of an application.", button())),
    ],
  });
}
