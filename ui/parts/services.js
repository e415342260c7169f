// The services of a deployment as a picture: each one stands above those that it depends on.

import { link } from "../app.js";
import { h } from "../dom.js";
import { count, number, sum } from "../text.js";
import { HEALTH, mark } from "./basics.js";

/** @import * as v1 from "../v1.js" */

/** @typedef {{members: v1.ServiceReport[], needs: string[], level: number}} Group Services with the same lines. */

/**
 * The rows of the picture, the top one first. One line for each group keeps twenty services readable.
 * @param {v1.ServiceReport[]} services
 */
function rowsOf(services) {
  const byName = new Map(services.map((service) => [service.name, service]));
  /** @type {Map<string, number>} */
  const levels = new Map();
  /** @type {(name: string) => number} */
  const levelOf = (name) => {
    if (!levels.has(name)) {
      levels.set(name, 0);
      levels.set(name, Math.max(-1, ...(byName.get(name)?.depends_on ?? []).map(levelOf)) + 1);
    }
    return levels.get(name) ?? 0;
  };
  /** @type {(name: string, found?: Set<string>) => Set<string>} The services below one. */
  const below = (name, found = new Set()) => {
    for (const other of byName.get(name)?.depends_on ?? []) if (!found.has(other)) below(other, found.add(other));
    return found;
  };
  /** @type {Map<string, Group>} */
  const groups = new Map();
  for (const service of services) {
    const users = services.filter((other) => other.depends_on.includes(service.name)).map((other) => other.name);
    const key = `${service.depends_on} ${users}`;
    const level = key === " " ? -1 : levelOf(service.name);
    // A line that other lines imply would only pass behind their services.
    const implied = new Set(service.depends_on.flatMap((name) => [...below(name)]));
    if (!groups.has(key)) groups.set(key, { members: [], needs: service.depends_on.filter((name) => !implied.has(name)), level });
    groups.get(key)?.members.push(service);
  }
  const all = [...groups.values()];
  return [...new Set(all.map((group) => group.level))].sort((one, other) => other - one).map((level) => all.filter((group) => group.level === level));
}

/** @param {Element} picture */
function drawLines(picture) {
  const frame = picture.getBoundingClientRect();
  /** @param {string | null} name */
  const group = (name) => picture.querySelector(`[data-group="${name}"]`);
  for (const line of picture.querySelectorAll("path[data-from]")) {
    const user = group(line.getAttribute("data-from"));
    const [from, row, to] = [user, user?.parentElement, group(line.getAttribute("data-to"))].map((element) => element?.getBoundingClientRect());
    if (!from || !row || !to) continue;
    /** @type {(within: DOMRect, towards: DOMRect) => number} */
    const nearest = (within, towards) => Math.min(Math.max(towards.left + towards.width / 2, within.left + 40), within.right - 40) - frame.left;
    const [x1, y1, x2, y2] = [nearest(from, to), from.bottom - frame.top, nearest(to, from), to.top - frame.top];
    // It bends only below its row, so that it does not pass behind a taller neighbour.
    const bend = row.bottom - frame.top;
    line.setAttribute("d", `M${x1} ${y1}V${bend}C${x1} ${bend + 22} ${x2} ${y2 - 28} ${x2} ${y2 - 6}V${y2}m-4 -6l4 6l4 -6`);
  }
}

const resizes = new ResizeObserver((entries) => {
  for (const { target } of entries) target.isConnected ? drawLines(target) : resizes.unobserve(target);
});

/**
 * @param {string} deployment
 * @param {v1.ServiceReport} service
 */
function serviceView(deployment, { name, image, ports, volumes, depends_on: needs, clusters, outdated_clusters: outdated }) {
  const present = Object.keys(HEALTH).filter((health) => clusters[health]);
  const worst = present.find((health) => health !== "lost") ?? present[0] ?? "idle";
  const words = present.map((health) => (sum(clusters) > 1 ? `${number(clusters[health])} ` : "") + HEALTH[health].word);
  /** @type {(noun: string, text: string, title?: string) => import("../dom.js").Child} */
  const chip = (noun, text, title) => h("code.label", { title }, h("span.dim", null, `${noun} `), text);
  return h(
    "li.service",
    { key: name, class: HEALTH[worst].tone },
    h(
      "p.row.wrap",
      null,
      mark(HEALTH[worst].tone),
      h("a", { href: link(`deployments/${deployment}`, { tab: "jobs", search: name }) }, h("b", null, name)),
      h("span.note.end", null, words.join(", ") || "on no cluster"),
    ),
    h("code.cut", { title: image }, image.replace(/(sha256:\w{12})\w+/, "$1")),
    outdated > 0 && h("p.note.warn", null, `${count(outdated, "cluster")} ${outdated === 1 ? "lacks" : "lack"} the last update.`),
    ports.length + volumes.length > 0 &&
      h(
        "span.labels",
        null,
        ports.map((port) => chip("port", port)),
        volumes.map((volume) => (volume.startsWith("shipped:") ? chip("files", volume.slice(8), volume) : chip("volume", volume.split(":")[0], volume))),
      ),
    needs.length > 0 && h("p.note", null, `Starts after ${needs.join(", ")}`),
  );
}

/**
 * @param {string} deployment
 * @param {v1.ServiceReport[]} services
 */
export function servicesView(deployment, services) {
  const rows = rowsOf(services);
  /** @param {Group} group */
  const idOf = (group) => group.members[0].name;
  const ids = new Map(rows.flat().flatMap((group) => group.members.map(({ name }) => [name, idOf(group)])));
  /** @param {Group} group */
  const lines = (group) => [...new Set(group.needs.map((name) => ids.get(name)))].map((to) => h("path", { "data-from": idOf(group), "data-to": to }));
  /** @param {Group} group */
  const groupView = (group) =>
    h(
      "ul",
      { key: idOf(group), "data-group": idOf(group), class: group.members.length > 1 && group.level >= 0 && "several" },
      group.members.map((service) => serviceView(deployment, service)),
    );
  /** @param {Element} picture */
  const after = (picture) => {
    resizes.observe(picture);
    drawLines(picture);
  };
  return h(
    "div.services",
    { after, class: rows.length > 1 && "linked" },
    h("svg.lines", { "aria-hidden": "true" }, rows.flat().map(lines)),
    rows.map((groups) => h("div.tier", { key: groups[0].level }, groups.map(groupView))),
  );
}
