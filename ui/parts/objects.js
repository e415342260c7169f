// Loads the kinds that share the service `Objects`, each with the type of its spec.

import { all, call } from "../api.js";
import { app, resource } from "../app.js";

/** @import * as v1 from "../v1.js" */

/**
 * @template {keyof v1.ObjectSpec} Spec
 * @template {keyof v1.Object} [Status=never]
 * @typedef {v1.Object & Required<Pick<v1.Object, Status>> & {spec: Required<Pick<v1.ObjectSpec, Spec>>}} ObjectWith
 */

/**
 * @typedef {object} Objects The objects of each collection.
 * @property {ObjectWith<"backup_policy">} backuppolicies
 * @property {ObjectWith<"database", "status">} databases
 * @property {ObjectWith<"git_source">} gitsources
 * @property {ObjectWith<"host_config">} hostconfigs
 * @property {ObjectWith<"log_sink">} logsinks
 * @property {ObjectWith<"notifier">} notifiers
 * @property {ObjectWith<"operation", "operation">} operations
 * @property {ObjectWith<"product">} products
 * @property {ObjectWith<"registry">} registries
 * @property {ObjectWith<"route">} routes
 * @property {ObjectWith<"secret">} secrets
 * @property {ObjectWith<"silence">} silences
 * @property {ObjectWith<"subscription">} subscriptions
 * @property {ObjectWith<"task", "status">} tasks
 * @property {ObjectWith<"window">} windows
 */

/**
 * @template {keyof Objects} Kind
 * @param {Kind} kind
 */
export const listObjects = (kind) => /** @type {Promise<Objects[Kind][]>} */ (all("Objects/List", "objects", { tenant: app.tenant, kind }));

/**
 * @template {keyof Objects} Kind
 * @param {Kind} kind
 * @param {string} name
 */
export const getObject = (kind, name) => /** @type {Promise<Objects[Kind]>} */ (call("Objects/Get", { resource: resource(`${kind}/${name}`) }));
