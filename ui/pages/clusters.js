// The clusters, and one cluster.

import { call } from "../api.js";
import { asked, definePage, link, resource } from "../app.js";
import { h } from "../dom.js";
import { action, card, empty, head, icon, labels, pill, state, table, tabs } from "../parts/basics.js";
import { sections } from "../parts/events.js";
import { field } from "../parts/fields.js";
import { listView, loadList } from "../parts/list.js";
import { create, patch, propose, step } from "../parts/plan.js";
import { labelsOf, list, muster } from "../text.js";
import { label } from "./hosts.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */

function createCluster() {
  const values = { name: "", members: "", environment: "", labels: "" };
  propose({
    title: "Create a cluster",
    label: "Create",
    method: "Clusters/Apply",
    fields: () => [
      field("Name", values, "name", { required: true }),
      field("Hosts", values, "members", { lines: true, placeholder: "till-1, till-2" }),
      field("Environment", values, "environment", { suggestions: ["production", "staging"], note: "Production accepts only certified versions of products." }),
      field("Labels", values, "labels", { placeholder: "kind=shop, region=north" }),
    ],
    change() {
      const { name, environment } = values;
      const members = list(values.members);
      const flags = [
        members.length > 0 && `--members=${members}`,
        environment && `--environment=${environment}`,
        ...list(values.labels).map((pair) => `--label=${pair}`),
      ];
      const request = create("Cluster", name, { labels: labelsOf(values.labels), spec: { members, environment: environment || undefined } });
      return name ? { calls: [request], command: muster("cluster", "create", name, ...flags) } : null;
    },
  });
}

export function clusters() {
  /** @type {Map<string, v1.FleetRow>} */
  const selected = new Map();
  const add = () => action([icon("plus"), "Create a cluster"], "Clusters/Apply", createCluster, { class: "primary" });
  return definePage({
    crumbs: [["Clusters"]],
    load: () => loadList("clusters"),
    view(data) {
      const actions = action("Label…", "Clusters/Apply", () => label("Cluster", [...selected.keys()]), { class: "small" });
      return [
        head("Clusters", { actions: add() }),
        listView(data, { selected, actions, none: empty("No clusters yet.", "A cluster is a set of hosts, such as those of one site.", add()) }),
      ];
    },
  });
}

/** @param {string} name */
function changeMembers(name) {
  const values = { add: "", remove: "" };
  propose({
    title: `Change the hosts of ${name}`,
    label: "Change",
    method: "Clusters/Apply",
    name,
    fields: () => [field("Add hosts", values, "add", { lines: true, placeholder: "till-3" }), field("Remove hosts", values, "remove", { lines: true })],
    change() {
      const [added, removed] = [list(values.add), list(values.remove)];
      const lines = [
        added.length > 0 && muster("cluster", "add-host", name, ...added),
        removed.length > 0 && muster("cluster", "remove-host", name, ...removed),
      ].filter(Boolean);
      return lines.length ? { calls: [patch("Cluster", [name], { spec: { members: { $add: added, $remove: removed } } })], command: lines.join("\n") } : null;
    },
  });
}

/** @param {string[]} names */
const hostLinks = (names) => names.map((name, at) => [at > 0 && ", ", h("a", { href: link(`hosts/${name}`) }, name)]);

/** @param {string[]} words */
const listed = (words) => words.join(", ") || h("span.dim", null, "none");

/** @type {Column<v1.SiteName>[]} */
const NAMES = [
  ["Name", (row) => h("a", { href: link(`deployments/${row.deployment}`) }, row.name)],
  ["State", (row) => (row.ready_hosts.length ? state("ok", "ready") : state("fail", "not ready"))],
  ["Published ports", (row) => listed(row.ports), "text"],
  ["Shared networks", (row) => listed(row.shared_networks), "text"],
  ["Ready on", (row) => hostLinks(row.ready_hosts), "text"],
  ["Not ready on", (row) => hostLinks(row.unready_hosts), "text"],
];

/** @type {Column<v1.SiteAddress>[]} */
const ADDRESSES = [
  ["Address", (row) => h("b", null, row.address)],
  ["Application", (row) => h("a", { href: link(`deployments/${row.deployment}`) }, `${row.deployment}/${row.application}`)],
  ["Host", (row) => (row.host ? hostLinks([row.host]) : listed([]))],
  ["State", (row) => (row.trouble ? state("fail", row.trouble) : state("ok", "held")), "text roomy"],
];

/** @param {v1.Cluster} found */
const networkView = ({ names, addresses }) => [
  card("Names", null, names.length ? table(NAMES, names, (row) => row.name) : empty("No names.", "An application gets one with a port or a shared network.")),
  card(
    "Lasting addresses",
    null,
    addresses.length
      ? table(ADDRESSES, addresses, (row) => `${row.deployment}/${row.application}`)
      : empty("No lasting addresses.", "An application's address follows it from host to host."),
  ),
];

/** @param {string} name */
export function cluster(name) {
  const [parts, own] = [sections("cluster", name), { resource: resource(`clusters/${name}`) }];
  const remove = () =>
    propose({
      title: `Delete ${name}`,
      label: "Delete",
      method: "Clusters/Delete",
      name,
      next: link("clusters"),
      text: "Its jobs stop. Its hosts stay.",
      change: () => ({ calls: [step("Clusters/Delete", own)], command: muster("cluster", "delete", name) }),
    });
  return definePage({
    crumbs: [["Clusters", "clusters"], [name]],
    async load() {
      const tab = asked("tab") || "jobs";
      const [found, part] = await Promise.all([call("Clusters/Get", own), parts.load(tab)]);
      return { found, tab, part };
    },
    view({ found, tab, part }) {
      const { environment } = found.spec;
      const actions = [
        action("Label…", "Clusters/Apply", () => label("Cluster", [name])),
        action("Hosts…", "Clusters/Apply", () => changeMembers(name)),
        action("Delete…", "Clusters/Delete", remove),
      ];
      return [
        head(name, {
          pills: pill(found.health),
          text: [found.health_text, " ", labels({ ...found.meta.labels, ...(environment && { environment }) })],
          actions,
        }),
        tabs(["jobs", "deployments", "hosts", "network", "volumes", "logs", "manifest", "activity"]),
        parts.view(tab, part),
        tab === "network" && networkView(found),
      ];
    },
  });
}
