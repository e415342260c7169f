// The usage in lists: columns that sort, and notes about figures that are old or missing.

import { asked, narrow } from "../../app.js";
import { h } from "../../dom.js";
import { age, bytes, millicores } from "../../text.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Child} from "../../dom.js" */
/** @import {Column} from "../basics.js" */

/** @typedef {{text: string, of?: string, percent?: number}} Figure */

/** @type {(format: (value: number) => string, value?: number, capacity?: number) => Figure | undefined} */
const figure = (format, value, capacity) =>
  value === undefined ? undefined : { text: format(value), ...(capacity ? { of: format(capacity), percent: Math.round((100 * value) / capacity) } : {}) };

/** @type {Record<string, {title: string, most: string, least: string, read: (usage: v1.UsageFigures) => Figure | undefined}>} By their order. */
const FIGURES = {
  cpu: { title: "CPU", most: "Most CPU first", least: "Least CPU first", read: (own) => figure(millicores, own.cpu_millicores, own.cpu_capacity_millicores) },
  memory: {
    title: "Memory",
    most: "Most memory first",
    least: "Least memory first",
    read: (own) => figure(bytes, own.memory_bytes, own.memory_capacity_bytes),
  },
  disk: {
    title: "Disk",
    most: "Fullest disk first",
    least: "Emptiest disk first",
    read: ({ disk }) => disk && { text: bytes(1_024 * disk.used_kib), of: bytes(1_024 * (disk.used_kib + disk.available_kib)), percent: disk.percent },
  },
};

/** @type {Record<string, string[]>} */
const MEASURED = { hosts: ["cpu", "memory", "disk"], clusters: ["cpu", "memory", "disk"], deployments: ["cpu", "memory"], jobs: ["cpu", "memory"] };

/** @param {string} kind */
export const hasUsage = (kind) => kind in MEASURED;

/**
 * @param {string} kind
 * @returns {Record<string, string>}
 */
export const usageOrders = (kind) =>
  Object.fromEntries(
    (MEASURED[kind] ?? []).flatMap((order) => [
      [order, FIGURES[order].most],
      [`-${order}`, FIGURES[order].least],
    ]),
  );

/**
 * @param {v1.UsageFigures | undefined} usage
 * @param {string} order
 */
function cell(usage, order) {
  const own = usage && FIGURES[order].read(usage);
  if (!own) return h("span.dim", { title: "Not known" }, "-");
  // The capacity of such a sum is that of its known parts, so a share of it would mislead.
  const isPartial = usage.unknown_parts > 0 && order !== "disk";
  const title = [own.text, !isPartial && own.of && ` of ${own.of}`, usage.time && `, measured ${age(usage.time)} ago`].filter(Boolean).join("");
  return h(
    "span",
    { title, class: usage.is_stale && "stale" },
    isPartial && "≥ ",
    own.text,
    usage.is_stale && "*",
    !isPartial && own.percent !== undefined && [" ", h("span.share", null, `${own.percent}%`)],
  );
}

/**
 * A phone has room for the column that the list is sorted by.
 * @param {string} kind
 * @returns {Column<v1.FleetRow>[]}
 */
export const usageColumns = (kind) =>
  (MEASURED[kind] ?? []).map((order) => {
    const direction = asked("order") === order ? "descending" : asked("order") === `-${order}` ? "ascending" : undefined;
    const sort = () => narrow({ order: direction === "descending" ? `-${order}` : order });
    return [FIGURES[order].title, (row) => cell(row.usage, order), `usage num right${direction ? "" : " roomy"}`, { direction, sort }];
  });

/**
 * @param {v1.FleetRow[]} rows
 * @param {number[]} silent The control nodes that did not answer.
 * @returns {Child}
 */
export function usageNotes(rows, silent) {
  const nodes =
    silent.length === 1
      ? `Control node ${silent[0]} did not answer, so the usage of its`
      : `Control nodes ${silent.join(", ")} did not answer, so the usage of their`;
  const notes = [
    silent.length > 0 && h("p.note.warn", null, `${nodes} hosts is missing.`),
    rows.some((row) => row.usage?.is_stale) && h("p.note", null, "* The last known usage: a host is out of contact, or its figures are overdue."),
    rows.some((row) => row.usage?.unknown_parts) && h("p.note", null, "≥ At least: the usage of some parts is not known."),
  ];
  return notes.some(Boolean) && h("footer", { key: "usage" }, notes);
}
