// The list of role bindings, and the forms that grant and limit roles.

import { app, link } from "../../app.js";
import { h } from "../../dom.js";
import { action } from "../../parts/basics.js";
import { choicesOf, editor, field } from "../../parts/fields.js";
import { propose, step } from "../../parts/plan.js";
import { limitText, selectorText } from "../../parts/selector.js";
import { list, muster, pairs } from "../../text.js";
import { deleteButton } from "../registry.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Column} from "../../parts/basics.js" */

/** @typedef {{selector: string, deployments: string}} TypedLimit */

/** @type {v1.Role[]} */
const ROLES = ["viewer", "support", "deployer", "secrets", "exec", "tunnel", "publisher", "release_manager", "operator", "admin"];
/** The halves of a limit that each role accepts. */
const BY_CLUSTER = ["viewer", "support", "tunnel"];
const BY_DEPLOYMENT = ["viewer", "support", "deployer"];

/** @param {string} role */
export const roleWord = (role) => role.replace("_", "-");

/** @param {v1.RoleBinding} binding */
const rolesOf = ({ role, more_roles }) => [role, ...more_roles];

/** @type {(binding: v1.RoleBinding) => v1.RoleLimit} */
const limitOf = ({ selector = {}, deployments = [] }) => ({ selector: selectorText(selector), deployments });

/** @type {(roles: string[], accepting: string[]) => boolean} */
const allAccept = (roles, accepting) => roles.every((role) => accepting.includes(role));

/** @type {(roles: string[], values: TypedLimit) => import("../../dom.js").Child} */
const limitFields = (roles, values) => [
  allAccept(roles, BY_CLUSTER) && field("Only clusters with", values, "selector", { placeholder: "franchise=meyer" }),
  allAccept(roles, BY_DEPLOYMENT) && field("Only the deployments", values, "deployments", { placeholder: "till, kiosk", required: roles.includes("deployer") }),
];

/**
 * The part of a draft for the visible fields of a limit, and its flags; null if they are empty.
 * @param {v1.Role[]} roles
 * @param {TypedLimit} values
 */
function typedLimit(roles, values) {
  const selector = (allAccept(roles, BY_CLUSTER) && values.selector.trim()) || undefined;
  const deployments = allAccept(roles, BY_DEPLOYMENT) ? list(values.deployments) : [];
  const flags = [...(selector ? [`--selector=${selector}`] : []), ...deployments.map((name) => `--deployment=${name}`)];
  return flags.length ? { limited: { roles, selector, deployments }, flags } : null;
}

/**
 * @param {v1.Tenant[]} tenants
 * @param {v1.IdentityProvider[]} providers
 * @param {v1.RoleBinding[]} bindings
 */
export function grant(tenants, providers, bindings) {
  /** @type {{name: string, role: v1.Role, tenant: string, provider: string} & TypedLimit} */
  const values = { name: "", role: "viewer", tenant: app.tenant, provider: "", selector: "", deployments: "" };
  const claims = [{ name: "groups", value: "" }];
  const holders = Object.fromEntries(providers.map(({ meta, spec }) => [meta.name, `${spec.audience ? "CI jobs" : "People"} of ${meta.name}`]));
  /** @param {(typeof claims)[number]} claim */
  const isRepeated = (claim) => claims.find(({ name }) => name === claim.name) !== claim;
  /** @param {(typeof claims)[number]} claim */
  const claimFields = (claim) => [
    field("Claim", claim, "name", { required: true, error: isRepeated(claim) ? "Grant the role once for each value." : undefined }),
    field("Value", claim, "value", { required: true }),
  ];
  const presentLimit = () =>
    bindings.filter(({ meta, tenant }) => meta.name === values.name && tenant === values.tenant).map((own) => limitText(limitOf(own)))[0];
  propose({
    title: "Grant a role",
    label: "Grant",
    method: "RoleBindings/Grant",
    fields: () => [
      providers.length > 0 && field("To", values, "provider", { choices: { "": "A local operator", ...holders } }),
      field(values.provider ? "Name of the binding" : "Operator", values, "name", { required: true }),
      values.provider && editor("claim", claims, claimFields, { make: () => ({ name: "", value: "" }) }),
      field("Role", values, "role", { choices: Object.fromEntries(ROLES.map((role) => [role, roleWord(role)])) }),
      field("In", values, "tenant", { choices: { ...choicesOf(tenants.map((tenant) => tenant.meta.name)), "": "Every tenant, and the control plane" } }),
      values.tenant && limitFields([values.role], values),
      presentLimit() && h("p.note", null, `${values.name} is limited to ${presentLimit()}. That holds for this role too.`),
    ],
    change() {
      const { name, role, tenant, provider } = values;
      const required = provider ? claims : [];
      if (!name || required.some((claim) => !claim.name || !claim.value || isRepeated(claim))) return null;
      const limit = tenant ? typedLimit([role], values) : null;
      /** @type {v1.Input<v1.RoleBindingDraft>} */
      const binding = { resource: `${tenant && `tenants/${tenant}/`}bindings/${name}`, ...(limit ? { limited: limit.limited } : { role }) };
      if (provider) Object.assign(binding, { provider, claims: Object.fromEntries(claims.map((claim) => [claim.name, claim.value])) });
      const flags = [provider && `--provider=${provider}`, ...required.map((claim) => `--claim=${claim.name}=${claim.value}`)];
      return {
        calls: [step("RoleBindings/Grant", { role_binding: binding })],
        command: muster("role", "grant", name, roleWord(role), tenant ? `--tenant=${tenant}` : "--everywhere", ...flags, ...(limit?.flags ?? [])),
      };
    },
  });
}

/**
 * Sets or changes a limit. Empty fields change nothing, so it never removes one.
 * @param {v1.RoleBinding} binding
 */
function changeLimit(binding) {
  const [{ meta, tenant, provider, claims }, roles, present] = [binding, rolesOf(binding), limitOf(binding)];
  const values = { selector: present.selector, deployments: present.deployments.join(", ") };
  propose({
    title: `Limit the roles of ${meta.name}`,
    label: "Limit",
    method: "RoleBindings/Apply",
    text: "To remove a limit, delete the roles and grant them again.",
    fields: () => limitFields(roles, values),
    change() {
      const limit = typedLimit(roles, values);
      if (!limit) return null;
      const people = [provider && `--provider=${provider}`, ...pairs(claims).map((pair) => `--claim=${pair}`)];
      return {
        calls: [step("RoleBindings/Apply", { role_binding: { resource: meta.resource, provider: provider || undefined, claims, limited: limit.limited } })],
        command: muster("role", "bind", meta.name, ...roles.map(roleWord), `--tenant=${tenant}`, ...people, ...limit.flags),
      };
    },
  });
}

/** @param {v1.RoleBinding} binding */
function buttons(binding) {
  const { meta, tenant } = binding;
  const canBeLimited = tenant && [BY_CLUSTER, BY_DEPLOYMENT].some((accepting) => allAccept(rolesOf(binding), accepting));
  return h(
    "span.buttons",
    null,
    canBeLimited && action("Limit…", "RoleBindings/Apply", () => changeLimit(binding), { class: "small", "aria-label": `Limit the roles of ${meta.name}` }),
    deleteButton("the roles of", "RoleBindings/Delete", meta, { words: ["role", "unbind", meta.name, tenant ? `--tenant=${tenant}` : "--everywhere"] }),
  );
}

/** @type {Column<v1.RoleBinding>[]} */
export const BINDINGS = [
  [
    "Name",
    ({ meta, provider, claims }) => [
      h("a.link", { href: link(`permissions/${meta.name}`) }, h("b", null, meta.name)),
      provider && h("p.note", null, `${provider}: ${pairs(claims).join(" and ")}`),
    ],
  ],
  [
    "Roles",
    (row) => [
      `${rolesOf(row).map(roleWord).join(", ")} ${row.tenant ? `in ${row.tenant}` : "everywhere"}`,
      limitText(limitOf(row)) && h("p.note", null, `Limited to ${limitText(limitOf(row))}`),
    ],
    "text",
  ],
  ["Actions", buttons, "right"],
];
