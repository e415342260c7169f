// Names a stored image by its tag, where a resource has only its digest.

import { call, details } from "../api.js";
import { app, resource } from "../app.js";
import { may } from "../rights.js";

/** @import * as v1 from "../v1.js" */

/** @param {string} digest */
export const shortDigest = (digest) => digest.slice(0, 19);

/** @param {v1.Image} image Its version is the tag with which it was first stored. */
export const imageName = ({ application, digest }) => (application ? `${application.name}:${application.version}` : shortDigest(digest));

/** @type {Map<string, string>} */
const names = new Map();
/** One call at a time leaves the browser's connections to the page. `Lazy` would forget names on a page with hundreds. */
let queue = Promise.resolve();

/** @param {string} own */
async function load(own) {
  try {
    names.set(own, imageName(await call("Images/Get", { resource: own })));
    app.draw();
  } catch (error) {
    if (details(error).code === "UNAVAILABLE") names.delete(own);
    // The image may be pushed again, so the next page asks anew.
    else addEventListener("hashchange", () => names.delete(own), { once: true });
  }
}

/**
 * `NAME:TAG` of a digest. It is empty until it has arrived, and for any other text.
 * @param {string} digest
 */
export function tagOf(digest) {
  const own = resource(`images/${digest}`);
  if (/^sha256:[0-9a-f]{64}$/.test(digest) && !names.has(own) && may("Images/Get")) {
    names.set(own, "");
    queue = queue.then(() => load(own)).catch(reportError);
  }
  return names.get(own) ?? "";
}

/**
 * A text with the name of each stored image in place of its digest. A tag can move, so the start of the digest stays.
 * @param {string} text
 */
export const withImageNames = (text) =>
  text.replace(/(?<!@)sha256:[0-9a-f]{64}/g, (digest) => (tagOf(digest) ? `${tagOf(digest)} (${digest.slice(7, 15)})` : digest));
