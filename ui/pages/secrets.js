// Sets and deletes secrets. No page gets their values.

import { hex } from "../api.js";
import { definePage, resource } from "../app.js";
import { h } from "../dom.js";
import { action, empty, head, icon, mark, table } from "../parts/basics.js";
import { field, picker, tick } from "../parts/fields.js";
import { getObject, listObjects } from "../parts/objects.js";
import { propose, step } from "../parts/plan.js";
import { Seen } from "../parts/seen.js";
import { age, bytes, invalid, muster } from "../text.js";
import { deleteButton } from "./registry.js";

/** @import {RequestOf} from "../api.js" */
/** @import {Column} from "../parts/basics.js" */
/** @import {Objects} from "../parts/objects.js" */

/** A request has 5 MiB, and two digits for each byte. The node has a lower limit, and names it. */
const FILE_BYTES_MAX = 1 << 20;

/**
 * @param {Objects["secrets"][]} rows The secrets that the user sees.
 * @param {string} [name]
 */
function set(rows, name) {
  const values = { name: name ?? "", key: "", value: "", isShown: false };
  /** @type {{name: string, size: number, content: Uint8Array | null} | null} */
  let file = null;
  const seen = new Seen("secret", rows, (own) => getObject("secrets", own));
  const replaces = () => Boolean(seen.rows.get(values.name)?.spec.secret.keys.includes(values.key));
  /** @param {Event} event */
  const choose = async (event) => {
    const { files, form } = /** @type {HTMLInputElement} */ (event.target);
    const own = files?.[0];
    const content = own && own.size <= FILE_BYTES_MAX ? await own.arrayBuffer().catch(() => null) : null;
    file = own ? { name: own.name, size: own.size, content: content && new Uint8Array(content) } : null;
    form?.dispatchEvent(new Event("input"));
  };
  /** @param {Event} event */
  const forget = ({ target }) => {
    file = null;
    /** @type {HTMLButtonElement} */ (target).form?.dispatchEvent(new Event("input"));
  };
  const value = () => [
    field("Value", values, "value", { required: true, exact: true, ...(values.isShown ? { rows: 6 } : { type: "password", autocomplete: "new-password" }) }),
    tick("Show it, to type several lines", values, "isShown"),
    picker("Or a file", choose),
  ];
  propose({
    title: name ? `Set a value of ${name}` : "Set a secret",
    label: "Set",
    method: "Secrets/Set",
    text: "Jobs that use the value restart with it. The value cannot be read back.",
    destroys: () => !name && replaces(),
    fields: () => [
      !name && field("Name", values, "name", { required: true }),
      field("Key", values, "key", { required: true, placeholder: "password", suggestions: seen.rows.get(values.name)?.spec.secret.keys }),
      file
        ? h(
            "p.row",
            null,
            h("span.cut", null, `${file.name}, ${bytes(file.size)}`),
            h("button.button.small.end", { type: "button", onclick: forget }, "Remove the file"),
          )
        : value(),
      replaces() && h("p.alert", null, mark("warn"), `The secret ${values.name} has a value ${values.key} already. This replaces it.`),
      seen.view(),
    ],
    async change() {
      if (file && !file.content) throw invalid(`the file ${file.name} cannot be read, or is too large for a secret`, "choose another file");
      const content = file?.content ?? (values.value ? new TextEncoder().encode(values.value) : null);
      const if_revision = values.name && values.key && content ? await seen.check(values.name) : null;
      if (!content || if_revision === null) return null;
      /** @type {RequestOf<"Secrets/Set">} */
      const request = { resource: resource(`secrets/${values.name}`), values: { [values.key]: hex(content) }, if_revision };
      return { calls: [step("Secrets/Set", request)], command: muster("secret", "set", values.name, `--from-file=${values.key}=${file?.name ?? "FILE"}`) };
    },
  });
}

/** @param {Objects["secrets"]} row */
const keeperOf = ({ meta: { annotations } }) => annotations["muster/compose"] && `the history of ${annotations["muster/compose"]}`;

/**
 * @param {Objects["secrets"][]} rows
 * @returns {Column<Objects["secrets"]>[]}
 */
const columns = (rows) => [
  ["Secret", (row) => h("b", null, row.meta.name)],
  ["Keys", (row) => row.spec.secret.keys.join(", "), "text roomy"],
  ["Used by", (row) => row.spec.secret.used_by.slice(0, 10).join(", ") || keeperOf(row) || "nothing", "dim text roomy"],
  ["Changed", (row) => `${age(row.meta.updated_at)} ago`, "dim num roomy"],
  [
    "Actions",
    ({ meta }) => [
      action("Set…", "Secrets/Set", () => set(rows, meta.name), { class: "small" }),
      " ",
      deleteButton("secret", "Objects/Delete", meta, { destroys: true }),
    ],
    "right",
  ],
];

export function secrets() {
  /** @param {Objects["secrets"][]} rows */
  const add = (rows) => action([icon("plus"), "Set a secret"], "Secrets/Set", () => set(rows), { class: "primary" });
  return definePage({
    crumbs: [["Secrets"]],
    load: () => listObjects("secrets"),
    view: (rows) => [
      head("Secrets", { text: "Only the hosts whose jobs use a secret get its values.", actions: add(rows) }),
      h(
        "section.card",
        null,
        rows.length
          ? table(columns(rows), rows, (row) => row.meta.name)
          : empty("No secrets yet.", "Keep passwords and certificates here, not in variables.", add(rows)),
      ),
    ],
  });
}
