// What the caller may use. Pages, tabs and parts name the methods that they need, and `Callers/Get` lists those of the caller.

import { call } from "./api.js";
import { app, caller } from "./app.js";

/** @import {Method, MethodWith, RequestOf} from "./api.js" */

/** @type {Method[]} `Objects/List` shows a limited caller only silences. */
const CONFIGURATION = ["Objects/List", "Fleet/GetManifest"];

/** @type {Record<string, Method[]>} By the first part of a path. `PART/` is the page of one resource, if that needs others. */
const PAGES = {
  "": ["Fleet/Watch"],
  deployments: ["Fleet/List"],
  "deployments/": ["Fleet/List", "Deployments/Get", "Fleet/GetRollout", "Logs/ReadLines", "Logs/ListLastLines"],
  clusters: ["Fleet/List"],
  "clusters/": ["Fleet/List", "Clusters/Get"],
  hosts: ["Fleet/List"],
  "hosts/": ["Fleet/List", "Hosts/Get"],
  jobs: ["Fleet/List"],
  "jobs/": ["Fleet/List", "Jobs/Get", "Logs/ReadLines", "Logs/ListLastLines", "Logs/ListPods"],
  terminal: ["Fleet/List", "Jobs/Get"],
  volumes: ["Fleet/List"],
  logs: ["Fleet/List", "Logs/ReadLines"],
  activity: ["Events/List"],
  alerts: ["Alerts/List"],
  silences: ["Objects/List"],
  sites: ["Infrastructure/GetTree"],
  backups: ["Backups/List", ...CONFIGURATION],
  catalog: ["Catalog/List"],
  compose: ["Catalog/List"],
  "compose/": ["Fleet/List", "Deployments/GetComposeFiles"],
  gitsources: ["GitSources/List"],
  "control-plane": ["ControlPlane/GetStatus"],
  permissions: [],
  "permissions/": ["RoleBindings/List"],
  login: [],
};

/** @type {Record<string, Method>} */
const TABS = { logs: "Logs/ReadLines", manifest: "Fleet/GetManifest", activity: "Events/List" };

/** @param {Method} method */
export const may = (method) => caller().methods.includes(method);

/** Whether the caller sees only some clusters or deployments of the tenant. */
export const isLimited = () => Boolean(caller().limits?.length);

/** Whether the caller may use a method only within a limit. @param {Method} method */
export const isLimitedIn = (method) => Boolean(caller().limited_methods?.includes(method));

/**
 * Whether the page at an address works for the caller. A page that names no method needs the configuration of the whole tenant.
 * The methods in another tenant are unknown until it is opened.
 * @param {string} address
 */
export function mayOpen(address) {
  const [, tenant, first = "", rest, query] = /^#\/([^/?]+)(?:\/([^/?]*))?([^?]*)\??(.*)/s.exec(address) ?? [];
  if (!app.caller || tenant !== app.tenant) return true;
  const page = [rest.length > 1 ? `${first}/` : first, first].find((key) => Object.hasOwn(PAGES, key));
  const tab = (query && new URLSearchParams(query).get("tab")) || "";
  return (page === undefined ? CONFIGURATION : PAGES[page]).every(may) && (!Object.hasOwn(TABS, tab) || may(TABS[tab]));
}

/**
 * The data of a part that its page can do without; null if the caller may not read it.
 * @template {MethodWith<{response: object}>} M
 * @param {M} method
 * @param {RequestOf<M>} request
 */
export const callIfAllowed = async (method, request) => (may(method) ? call(method, request) : null);

/**
 * The reason why a method cannot be used now; empty if it can.
 * @param {Method} method
 */
export function obstacle(method) {
  if (!may(method)) return "Your role does not allow this.";
  return app.offlineSince ? "The page is not live." : "";
}
