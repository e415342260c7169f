// The text of a selector, which only the control node reads.

import { call } from "../api.js";
import { app } from "../app.js";
import { pairs } from "../text.js";

/** @import * as v1 from "../v1.js" */

/**
 * The labels that a selector requires. It throws the node's rejection of a text that no resource can store.
 * @param {string} text
 * @param {boolean} [for_targets] Whether it chooses target clusters, which accept all terms that lists accept.
 * @returns {Promise<Record<string, string>>}
 */
export const parseSelector = async (text, for_targets = false) =>
  text.trim() ? (await call("Fleet/ParseSelector", { tenant: app.tenant, selector: text, for_targets })).labels : {};

/**
 * The selector of targets as a user writes it.
 * @param {Record<string, string>} selector
 * @param {string} [separator] Between pairs.
 */
export const selectorText = (selector, separator = ",") => selector.$match ?? pairs(selector).sort().join(separator);

/**
 * The limit of a role in words; empty for none.
 * @param {v1.RoleLimit} limit
 */
export const limitText = ({ selector, deployments }) =>
  [deployments.length > 0 && `${deployments.length > 1 ? "deployments" : "deployment"} ${deployments.join(", ")}`, selector && `clusters with ${selector}`]
    .filter(Boolean)
    .join(" on ");
