// What a deploy takes away, and the files and profiles that it reads.

import { h } from "../dom.js";
import { mark } from "./basics.js";

/** @import * as v1 from "../v1.js" */

/** @param {(v1.Outcome | v1.ApplyResponse)[]} answers */
export const reportsOf = (answers) => answers.flatMap((answer) => ("reports" in answer ? answer.reports : []));

/**
 * The kinds of losses in a plan that need consent.
 * @param {v1.Outcome | v1.ApplyResponse} answer
 */
export const removalsOf = (answer) => [...new Set(reportsOf([answer]).flatMap((report) => report.losses.flatMap((loss) => loss.consent ?? [])))];

/** @param {v1.DeployReport} report */
export function reportView({ resource, files, profiles, disabled_profiles: disabled, losses }) {
  const name = resource.split("/").at(-1);
  /** @type {(tone: string, title: string, lines: import("../dom.js").Child[]) => import("../dom.js").Child} */
  const item = (tone, title, lines) =>
    lines.length > 0 &&
    h(
      "li.loss",
      null,
      mark(tone),
      h(
        "div",
        null,
        h("b", null, title),
        h(
          "ul",
          null,
          lines.map((line) => h("li", null, line)),
        ),
      ),
    );
  const read = [
    ...files.map(({ path, role }) => [h("code", null, path), role !== "compose" && h("span.note", null, ` ${role}`)]),
    ...(profiles.length ? [`Profiles: ${profiles.join(", ")}`] : []),
    ...(disabled.length ? [`Profiles not enabled: ${disabled.join(", ")}`] : []),
  ];
  const lost = losses.map((loss) => loss.text);
  const items = [item("warn", `This removes from ${name}`, lost), item("ok", `Read for ${name}`, read)];
  return items.some(Boolean) && h("ul.pad.checks.report", { key: `report ${resource}` }, items);
}
