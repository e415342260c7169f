// Resources and callers by name, as links to their pages.

import { app } from "../app.js";
import { h } from "../dom.js";
import { author, sourceOf } from "../text.js";
import { tagOf } from "./image.js";

/** @import {Child} from "../dom.js" */

/** @type {Record<string, (parts: string[]) => string>} The page of a resource, by its collection. */
const PAGES = {
  deployments: ([name]) => `deployments/${name}`,
  clusters: ([name]) => `clusters/${name}`,
  hosts: ([name]) => `hosts/${name}`,
  jobs: (parts) => `jobs/${parts.join("/")}`,
  tasks: ([name]) => `tasks/${name}`,
  databases: ([name]) => `databases/${name}`,
  operations: ([name]) => `operations/${name}`,
  hostconfigs: ([name]) => `operations/config-${name}`,
  gitsources: ([name]) => `gitsources/${name}`,
  packages: ([name, , version]) => `catalog/${name}${version ? `@${version}` : ""}`,
  products: ([name]) => `releases/${name}`,
  volumes: ([deployment, cluster]) => `backups/${deployment}/${cluster}`,
  secrets: () => "secrets",
  routes: () => "routes",
  sites: () => "sites",
  regions: () => "sites",
  windows: () => "windows",
  notifiers: () => "notifiers",
  silences: () => "silences",
  logsinks: () => "logsinks",
  backuppolicies: () => "backups",
  images: () => "registry",
  registries: () => "registry",
};

/** @type {Record<string, string>} */
const NOUNS = { backuppolicies: "backup policy", gitsources: "Git source", hostconfigs: "host configuration", logsinks: "log sink" };

/**
 * The kind and the name of a resource. Any other text stays as it is: a denied call may have named anything.
 * @param {string} resource
 * @param {boolean} [isGone] Whether it has no page any more.
 * @returns {Child}
 */
export function resourceLink(resource, isGone) {
  if (!/^tenants\/[a-z0-9-]+(\/[a-z]+(\/[\w.+@:-]+)+)?$/.test(resource)) return h("b", null, resource);
  const [, tenant, collection = "tenants", ...parts] = resource.split("/");
  const image = () => (tenant === app.tenant && tagOf(parts[0])) || parts[0].slice(7, 19);
  const name = h("b", null, collection === "images" ? image() : parts.join("/").replace("/versions/", "@") || tenant);
  const noun = Object.hasOwn(NOUNS, collection) ? NOUNS[collection] : collection.replace(/ies$/, "y").replace(/s$/, "");
  const page = Object.hasOwn(PAGES, collection) ? PAGES[collection](parts) : "";
  return [h("span.dim", null, `${noun} `), isGone || (!page && parts.length) ? name : h("a", { href: `#/${tenant}/${page}` }, name)];
}

/**
 * The author of a change. A Git source leads to its commit.
 * @param {string} caller
 * @returns {Child}
 */
export function authorLink(caller) {
  const own = sourceOf(caller);
  return own ? h("a.link", { href: `#/${own.tenant}/gitsources/${own.name}${own.commit && `?commit=${own.commit}`}` }, author(caller)) : author(caller);
}
