// The canary of an update, in the editors of a deployment.

import { field, section } from "../parts/fields.js";
import { parseSelector, selectorText } from "../parts/selector.js";
import { list } from "../text.js";

/** @import * as v1 from "../v1.js" */

/**
 * @param {{canary: string}} values
 * @param {string[]} clusters
 */
export const canaryFields = (values, clusters) =>
  section(
    "Try it first",
    "Only these clusters get the update until you promote it.",
    field("Canary", values, "canary", { wide: true, placeholder: "north, south or ring=pilot", suggestions: clusters }),
  );

/**
 * The canary of an update, as `--canary` takes it: names of clusters, or a selector.
 * @param {string} text
 * @returns {Promise<v1.Targets | undefined>}
 */
export async function canaryOf(text) {
  if (!text.trim()) return undefined;
  return /[=!(]/.test(text) ? { selector: await parseSelector(text, true) } : { clusters: list(text) };
}

/** @param {v1.Targets | undefined} canary */
export const canaryFlag = (canary) => canary && `--canary=${canary.selector ? selectorText(canary.selector) : canary.clusters?.join(",")}`;
