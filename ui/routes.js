// The page for each path.

import { app } from "./app.js";
import { h } from "./dom.js";
import { permissions } from "./pages/access/permissions.js";
import { access } from "./pages/access.js";
import { activity, logs } from "./pages/activity.js";
import { alerts } from "./pages/alerting/alerts.js";
import { notifiers } from "./pages/alerting/notifiers.js";
import { silences } from "./pages/alerting/silences.js";
import { audit } from "./pages/audit.js";
import { backups } from "./pages/backups.js";
import { catalog, catalogEntry } from "./pages/catalog.js";
import { cluster, clusters } from "./pages/clusters.js";
import { compose } from "./pages/compose.js";
import { controlPlane } from "./pages/control-plane.js";
import { database, databases } from "./pages/databases.js";
import { deploy } from "./pages/deploy.js";
import { deployment, deployments } from "./pages/deployment.js";
import { source, sources } from "./pages/git/sources.js";
import { host, hosts } from "./pages/hosts.js";
import { operation, operations, sites, windows } from "./pages/infrastructure.js";
import { job, jobs, volumes } from "./pages/jobs.js";
import { logSinks } from "./pages/log-sinks.js";
import { login } from "./pages/login.js";
import { newPackage } from "./pages/new-package.js";
import { overview } from "./pages/overview.js";
import { registry } from "./pages/registry.js";
import { product, products } from "./pages/releases.js";
import { siteBackups } from "./pages/restore.js";
import { routes } from "./pages/routes.js";
import { secrets } from "./pages/secrets.js";
import { task, tasks } from "./pages/tasks.js";
import { terminal } from "./pages/terminal.js";
import { empty, head } from "./parts/basics.js";

/** @import {Page} from "./app.js" */

/** @type {Map<string, ((name: string) => Page)[]>} For each first part of a path: its page, and that of one resource. */
const PAGES = new Map([
  ["", [overview]],
  ["deployments", [deployments, deployment]],
  ["clusters", [clusters, cluster]],
  ["hosts", [hosts, host]],
  ["sites", [sites]],
  ["windows", [windows]],
  ["operations", [operations, operation]],
  ["jobs", [jobs, job]],
  ["terminal", [jobs, terminal]],
  ["routes", [routes]],
  ["tasks", [tasks, task]],
  ["databases", [databases, database]],
  ["volumes", [volumes]],
  ["backups", [backups, siteBackups]],
  ["logs", [logs]],
  ["activity", [activity]],
  ["alerts", [alerts, alerts]],
  ["silences", [silences]],
  ["notifiers", [notifiers, notifiers]],
  ["logsinks", [logSinks]],
  ["catalog", [catalog, catalogEntry]],
  ["new-package", [newPackage]],
  ["deploy", [() => deploy({}), (name) => deploy({ package: name })]],
  ["compose", [() => compose(), compose]],
  ["edit", [deployments, (name) => deploy({ deployment: name })]],
  ["gitsources", [sources, source]],
  ["releases", [products, product]],
  ["registry", [registry]],
  ["secrets", [secrets]],
  ["access", [access]],
  ["permissions", [permissions, permissions]],
  ["audit", [audit]],
  ["login", [login]],
  ["control-plane", [controlPlane]],
]);

/**
 * @param {string[]} path
 * @returns {Page}
 */
export function pageAt([first = "", ...rest]) {
  if (!app.tenant && first === "login") return login();
  if (!app.tenant && first === "permissions") return permissions(rest[0]);
  if (!app.tenant && first === "audit") return audit();
  if (!app.tenant) return first === "control-plane" ? controlPlane() : access();
  const page = PAGES.get(first)?.[rest.length ? 1 : 0];
  const view = () => [head("Page not found"), h("section.card", null, empty("Choose one from the menu."))];
  return page?.(rest.join("/")) ?? { crumbs: [["Not found"]], view };
}
