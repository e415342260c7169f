// Tells on the page of a resource that a Git source manages it.

import { call } from "../../api.js";
import { app, link } from "../../app.js";
import { h } from "../../dom.js";
import { icon } from "../../parts/basics.js";
import { Lazy } from "../../parts/lazy.js";
import { may } from "../../rights.js";
import { author, clock, defused } from "../../text.js";

/** @import * as v1 from "../../v1.js" */

/** @typedef {{source: string, file: string, drift?: v1.Drift}} Manager */

const SOURCES_MAX = 50;

/**
 * @param {string} tenant
 * @param {string} resource
 * @returns {Promise<Manager | null>}
 */
async function managerOf(tenant, resource) {
  const { sources } = await call("GitSources/List", { tenant });
  for (const source of sources.filter((own) => own.applied).slice(0, SOURCES_MAX)) {
    const { resources, drift } = await call("GitSources/GetStatus", { resource: source.resource });
    const file = resources.find((own) => own.resource === resource)?.file;
    if (file !== undefined) return defused({ source: source.resource.split("/")[3], file, drift: drift.find((own) => own.resource === resource) });
  }
  return null;
}

/** The notice for one page. It is read again when the resource has another spec. */
export function managedNotice() {
  /** @type {Lazy<Manager | null>} */
  const found = new Lazy(0);
  /** @param {v1.Meta} meta */
  return ({ resource, spec_revision }) => {
    const { tenant, summary } = app;
    const own =
      may("GitSources/List") && summary?.kinds?.includes("gitsources") && found.get(resource, String(spec_revision), () => managerOf(tenant, resource));
    if (!own) return null;
    const { source, file, drift } = own;
    return h(
      "div.alert",
      { key: "managed" },
      icon("git"),
      h(
        "p",
        null,
        ["Managed by the Git source ", h("a", { href: link(`gitsources/${source}`) }, h("b", null, source)), " in ", h("code", null, file), ". "],
        drift
          ? `It differs from Git: ${author(drift.by)} changed it${drift.time ? ` at ${clock(drift.time)}` : ""}.`
          : "A change by hand lasts until its manifest changes or the drift is reset.",
      ),
    );
  };
}
