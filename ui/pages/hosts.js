// The hosts, one host, and the command that adds more.

import { call } from "../api.js";
import { app, asked, definePage, link, resource } from "../app.js";
import { h } from "../dom.js";
import { action, afterLoading, card, command, empty, facts, head, icon, labels, mark, meter, pill, tabs } from "../parts/basics.js";
import { sections } from "../parts/events.js";
import { field, tick } from "../parts/fields.js";
import { listView, loadList, loadRow } from "../parts/list.js";
import { offer, patch, perform, propose, step } from "../parts/plan.js";
import { UsageHistory } from "../parts/usage/history.js";
import { bytes, clock, count, labelsOf, list, muster, sentence, shell } from "../text.js";
import { operate, removeKubernetes } from "./infrastructure.js";
import { replaceHost } from "./replace-host.js";

/** @import * as v1 from "../v1.js" */

const APPROVAL = "muster/approval";

/** @param {v1.Host} host */
const inherited = (host) =>
  Object.entries(host.inherited)
    .filter(([key]) => !(key in host.meta.labels))
    .map(([key, { value, from }]) => `${key}=${value} (${from})`)
    .join(", ");

/** @param {v1.Host} host */
const allowed = ({ paths, privileges: own, facts }) => [
  ...paths,
  ...(facts?.components.some(({ kind, name }) => kind === "executables" && name === "root") ? ["executables as root"] : []),
  ...(facts?.components.some(({ kind }) => kind === "kubernetes") ? ["pods of charts as root"] : []),
  ...(own
    ? [...own.capabilities, ...own.groups.map((name) => `group ${name}`), ...(own.cdi_devices ?? []), ...(own.privileged ? ["privileged mode"] : [])]
    : []),
];

/** @param {v1.Host} found */
function approve({ meta: { name, annotations }, status }) {
  const values = { as_host: "", site: "" };
  const text = JSON.stringify({ apiVersion: "muster/v1", kind: "Host", metadata: { name, annotations: { [APPROVAL]: null } } });
  // Control nodes of the last release approve a new machine only in this way.
  const removal = step("Apply/ApplyManifests", { tenant: app.tenant, mode: "patch", files: [{ name: "form", text }] });
  const isNoted = "muster/asked-at" in annotations;
  propose({
    title: `Approve ${name}`,
    label: "Approve",
    method: "Hosts/Approve",
    next: isNoted ? link("hosts") : undefined,
    text: `${isNoted ? `It ${status.text}. Compare the code with the one that the machine shows. ` : ""}The machine joins on its next attempt.`,
    fields: () =>
      isNoted && [
        field("Host name", values, "as_host", {
          note: "A new name, or a registered host. If empty, the machine becomes the host with its serial number, or keeps its name.",
        }),
        field("Site", values, "site"),
      ],
    change() {
      const request = { resource: resource(`hosts/${name}`), as_host: values.as_host || undefined, site: values.site || undefined };
      return {
        calls: [isNoted ? step("Hosts/Approve", request) : removal],
        command: muster("host", "approve", name, values.as_host && `--as=${values.as_host}`, values.site && `--site=${values.site}`),
      };
    },
  });
}

/** @param {string} name */
function readmit(name) {
  propose({
    title: `Approve ${name}`,
    label: "Approve",
    method: "Hosts/Approve",
    text: "The machine has proved its key, but its certificate has expired. It gets a new one, and keeps its jobs and volumes. If it was stolen, distrust it instead.",
    change: () => ({ calls: [step("Hosts/Approve", { resource: resource(`hosts/${name}`) })], command: muster("host", "approve", name) }),
  });
}

export function addHosts() {
  const values = { uses: "1", hours: "24", permissions: "", approval: false, cluster_per_host: false, locked: false };
  perform({
    title: "Add hosts",
    label: "Create the line",
    fields: () => [
      h("p.dim", null, "One line installs the agent on a Linux machine, and makes it a host of this tenant."),
      field("Number of hosts", values, "uses", { inputmode: "numeric" }),
      field("Valid for hours", values, "hours", { inputmode: "numeric" }),
      field("Containers may use", values, "permissions", {
        rows: 3,
        wide: true,
        placeholder: "host_paths=/srv/media\ncdi_devices=nvidia.com/gpu=all",
        note: "One on each line: host_paths=PATH, capabilities=NAME, groups=NAME, cdi_devices=NAME, privileged or root.",
      }),
      tick("Create a cluster for each host", values, "cluster_per_host"),
      tick("Unregistered machines wait for approval", values, "approval"),
      tick("Only root on the machine may change its settings", values, "locked"),
    ],
    async run() {
      const { uses, hours, permissions, locked, ...rules } = values;
      const allow = permissions.split("\n").flatMap((text) => text.trim() || []);
      const asked = { tenant: app.tenant, ...(allow.length > 0 && { allow }), ...(locked && { locked }) };
      const [{ line, settings = [] }, { nodes }] = await Promise.all([call("Programs/GetInstallLine", asked), call("Nodes/List")]);
      const flags = settings.map((setting) => ` --set ${shell([setting])}`).join("");
      const made = await call("Tokens/Create", {
        kind: { agent: { tenant: app.tenant, ...rules } },
        uses,
        // A text that is no number goes to the node as it is, which rejects it.
        ttl_ms: Number(hours) > 0 ? String(Math.ceil(Number(hours) * 3_600_000)) : hours,
      });
      const server = (nodes.find((node) => node.alive) ?? nodes[0]).client_addr;
      return [
        h("p", null, "Run this as root on each machine. The host is named after the machine."),
        command(line.replace("@TOKEN@", made.token)),
        allow.length > 0 && h("p", null, `The line allows containers on the machine: ${allow.join(", ")}.`),
        h(
          "details",
          null,
          h("summary.note", null, "On a machine that has muster already, or has no systemd"),
          command(`muster agent run --data /var/lib/muster-agent --host "$(hostname -s | tr A-Z a-z)" --join ${made.token} --server ${server}${flags}`),
        ),
        !rules.cluster_per_host &&
          h("p", null, "A host gets jobs once it is in a cluster: add it on the page ", h("a", { href: link("clusters") }, h("b", null, "Clusters")), "."),
        h("p.note", null, `The line has a join token. It is shown only now, and is valid until ${clock(made.expires_at)}.`),
      ];
    },
  });
}

/**
 * @param {"Host" | "Cluster"} kind
 * @param {string[]} names
 */
export function label(kind, names) {
  const [values, noun] = [{ labels: "" }, kind.toLowerCase()];
  propose({
    title: `Label ${names.length === 1 ? names[0] : count(names.length, noun)}`,
    label: "Label",
    method: `${kind}s/Apply`,
    name: names.length === 1 ? names[0] : app.tenant,
    fields: () => field("Labels", values, "labels", { placeholder: "ring=pilot, old-", note: "KEY=VALUE sets a label, and KEY- removes it." }),
    change: () =>
      list(values.labels).length
        ? {
            calls: [patch(kind, names, { labels: labelsOf(values.labels) })],
            command: names.map((name) => muster(noun, "label", name, ...list(values.labels))).join("\n"),
          }
        : null,
  });
}

/**
 * @param {"Drain" | "Cordon" | "Uncordon"} verb
 * @param {string[]} names
 */
function cordon(verb, names) {
  const [values, terms] = [{ without_data: false }, { cordoned: verb !== "Uncordon", drain: verb === "Drain" }];
  const texts = {
    Drain: "The jobs move to other hosts of their cluster, and take their volumes along. They are down while the last changes are copied.",
    Cordon: "No new jobs are placed. Running ones stay.",
    Uncordon: "New jobs may be placed again.",
  };
  propose({
    title: `${verb} ${names.length === 1 ? names[0] : count(names.length, "host")}`,
    label: verb,
    method: "Hosts/Cordon",
    name: names.length === 1 ? names[0] : app.tenant,
    text: texts[verb],
    fields: () => verb === "Drain" && tick("Without data: the volumes stay behind", values, "without_data"),
    change: () => ({
      // A control node of the release before does not know the field.
      calls: names.map((name) => step("Hosts/Cordon", { resource: resource(`hosts/${name}`), ...terms, ...(values.without_data && values) })),
      command: names.map((name) => muster(verb.toLowerCase(), name, values.without_data && "--without-data")).join("\n"),
    }),
  });
}

export function hosts() {
  /** @type {Map<string, v1.FleetRow>} */
  const selected = new Map();
  const add = () => action([icon("plus"), "Add hosts"], "Hosts/Apply", addHosts, { class: "primary" });
  return definePage({
    crumbs: [["Hosts"]],
    load: () => loadList("hosts"),
    view(data) {
      const [names, clusters] = [[...selected.keys()], [...selected.values()].map((row) => row.cluster).filter(Boolean)];
      // The plan of each drain counts on the other hosts of its cluster.
      const shared = new Set(clusters).size < clusters.length && { disabled: true, title: "Drain one host of a cluster at a time." };
      const actions = [
        action("Label…", "Hosts/Apply", () => label("Host", names), { class: "small" }),
        action("Drain…", "Hosts/Cordon", () => cordon("Drain", names), { class: "small", ...shared }),
        action("Uncordon…", "Hosts/Cordon", () => cordon("Uncordon", names), { class: "small" }),
      ];
      return [
        head("Hosts", { actions: add() }),
        listView(data, { selected, actions, none: empty("No hosts yet.", "A host is a machine that runs the agent.", add()) }),
      ];
    },
  });
}

/**
 * @param {v1.Facts} known
 * @param {string} kind
 */
const partsOf = (known, kind) => known.components.filter((part) => part.kind === kind);

/** @param {v1.Host} found */
function more({ meta: { name, resource: own }, cordoned, contact, declared_lost, facts: known }) {
  const [kubernetes] = partsOf(known, "kubernetes");
  const lost = () =>
    propose({
      title: `Declare ${name} lost`,
      label: "Declare lost",
      method: "Hosts/DeclareLost",
      name,
      destroys: () => true,
      text: "Its jobs may then start on other hosts. Those with data wait for a restore, or until you accept the loss. Do this only if the machine will not return. Replacing the host also restores their backups.",
      change: () => ({ calls: [step("Hosts/DeclareLost", { resource: own, lost: true })], command: muster("host", "declare-lost", name) }),
    });
  const values = { reason: "" };
  const distrust = () =>
    propose({
      title: `Distrust ${name}`,
      label: "Distrust",
      method: "Hosts/Distrust",
      name,
      destroys: () => true,
      text: "For a stolen or compromised machine. Its agent is rejected from now on, and this cannot be undone. Change the credentials that it knew, and then replace the host.",
      fields: () => field("Reason", values, "reason", { required: true }),
      change: () => ({ calls: [step("Hosts/Distrust", { resource: own, ...values })], command: muster("host", "distrust", name, `--reason=${values.reason}`) }),
    });
  const remove = () =>
    propose({
      title: `Delete ${name}`,
      label: "Delete",
      method: "Hosts/Delete",
      name,
      destroys: () => true,
      next: link("hosts"),
      text: "Its jobs move to other hosts of its cluster with their data. If there is none, they stop, and the data stays on its disk. This cannot be undone.",
      change: () => ({ calls: [step("Hosts/Delete", { resource: own })], command: muster("host", "delete", name) }),
    });
  offer(name, [
    ["Label…", "Hosts/Apply", () => label("Host", [name])],
    !cordoned && ["Cordon…", "Hosts/Cordon", () => cordon("Cordon", [name])],
    contact.state === "LOST" && !declared_lost && ["Declare lost…", "Hosts/DeclareLost", lost],
    contact.state !== "NEVER" && ["Reboot or update…", "Hosts/Apply", () => operate(name)],
    contact.state !== "NEVER" && !kubernetes && ["Install Kubernetes…", "Hosts/Apply", () => operate(name, "install_kubernetes")],
    Boolean(kubernetes) && ["Upgrade Kubernetes…", "Hosts/Apply", () => operate(name, "upgrade_kubernetes")],
    Boolean(kubernetes) && ["Remove Kubernetes…", "Hosts/Apply", () => removeKubernetes(name, kubernetes.detail)],
    ["Distrust…", "Hosts/Distrust", distrust],
    ["Delete…", "Hosts/Delete", remove],
  ]);
}

/** @param {v1.HostMove} move */
function moveView({ text, stuck, copied_bytes, total_bytes }) {
  const progress = total_bytes > 0 &&
    !stuck && [h("p.note", null, `${bytes(copied_bytes)} of ${bytes(total_bytes)}`), meter([["busy", copied_bytes]], total_bytes)];
  return h("li", null, mark(stuck ? "warn" : "busy"), h("div", null, h("p", null, sentence(text.replaceAll("`", ""))), progress));
}

/** @param {string} name */
export function host(name) {
  const parts = sections("host", name);
  const usage = new UsageHistory(resource(`hosts/${name}`), "capacity");
  return definePage({
    crumbs: [["Hosts", "hosts"], [name]],
    async load() {
      const tab = asked("tab") || "jobs";
      const [found, row, part] = await Promise.all([
        call("Hosts/Get", { resource: resource(`hosts/${name}`) }),
        loadRow("hosts", { host: name }),
        parts.load(tab),
      ]);
      return { found, row, tab, part };
    },
    view({ found, row, tab, part }) {
      const { facts: known, used, capacity, moves = [] } = found;
      const claims = partsOf(known, "volume-claim").map((claim) => claim.name);
      const actions = [
        APPROVAL in found.meta.annotations && action("Approve…", "Hosts/Approve", () => approve(found), { class: "primary" }),
        found.readmission && !found.readmission.approved_until && action("Approve…", "Hosts/Approve", () => readmit(name), { class: "primary" }),
        found.contact.state !== "CONNECTED" &&
          Boolean(known.agent_version) &&
          action(
            "Replace…",
            "Hosts/Replace",
            afterLoading(() => replaceHost(name)),
          ),
        found.cordoned && action("Uncordon…", "Hosts/Cordon", () => cordon("Uncordon", [name])),
        // A second drain retries a move that has given up, or leaves the data behind.
        (!found.draining || moves.some((move) => move.stuck)) && action("Drain…", "Hosts/Cordon", () => cordon("Drain", [name])),
        action(icon("more"), "Hosts/Apply", () => more(found), { class: "square", "aria-label": "Label, cordon or delete" }),
      ];
      return [
        head(name, { pills: row && pill(row.health, row.state), text: found.status.text, actions }),
        moves.length > 0 && card("Moves", null, h("ul.pad.checks", null, moves.map(moveView))),
        card(
          "Facts",
          found.facts_stale && h("span.dim", null, "stale: the host is out of contact"),
          facts([
            ["Cluster", row?.cluster ? h("a", { href: link(`clusters/${row.cluster}`) }, row.cluster) : "none"],
            ["Labels", Object.keys(found.meta.labels).length > 0 && labels(found.meta.labels)],
            ["Inherited", inherited(found)],
            ["Serial number", found.meta.annotations["muster/serial"] ?? found.meta.annotations["muster/reported-serial"]],
            ["Updates", known.components.find((part) => part.kind === "updates")?.name],
            ["Way to control", partsOf(known, "way")[0]?.name],
            ["Kubernetes", partsOf(known, "kubernetes")[0]?.name],
            ["Containers may use", allowed(found).join(", ")],
            [
              "CDI devices",
              partsOf(known, "cdi-device")
                .map((part) => part.name)
                .join(", "),
            ],
            ["Volume claims", claims.join(", ")],
            ["Place", [found.site, found.zone].filter(Boolean).join(", ")],
            [
              "Reserved",
              capacity.cpu_millis > 0 &&
                `${used.cpu_millis / 1_000} of ${capacity.cpu_millis / 1_000} CPUs, ${bytes(used.memory_bytes)} of ${bytes(capacity.memory_bytes)}`,
            ],
            ["System", [known.os, known.kernel, known.arch, known.cpu_model].filter(Boolean).join(", ")],
            ["Addresses", found.addresses.join(", ")],
            ["Agent", known.agent_version && `${known.agent_version}, with the drivers ${found.drivers.join(", ")}`],
          ]),
        ),
        usage.view(),
        tabs(["jobs", "volumes", "logs", "manifest", "activity"]),
        parts.view(tab, part),
      ];
    },
  });
}
