// Tenants, roles, identity providers and tokens.

import { all } from "../api.js";
import { app, caller, definePage, link, reloadSoon } from "../app.js";
import { h } from "../dom.js";
import { action, card, empty, head, icon, table } from "../parts/basics.js";
import { field } from "../parts/fields.js";
import { create, propose } from "../parts/plan.js";
import { may } from "../rights.js";
import { muster } from "../text.js";
import { BINDINGS, grant, roleWord } from "./access/bindings.js";
import { MANAGE, PROVIDERS, providerForm } from "./access/providers.js";
import { createToken, TOKENS } from "./access/tokens.js";
import { deleteButton } from "./registry.js";

/** @import * as v1 from "../v1.js" */
/** @import {Method} from "../api.js" */
/** @import {Column} from "../parts/basics.js" */

const ROWS_MAX = 200;
/** Longer lists of tokens get a search field. */
const FILTER_FROM = 10;

function createTenant() {
  const values = { name: "", title: "" };
  propose({
    title: "Create a tenant",
    label: "Create",
    method: "Tenants/Apply",
    fields: () => [field("Name", values, "name", { required: true }), field("Display name", values, "title")],
    next: app.tenant ? undefined : "#/",
    change: () =>
      values.name
        ? {
            calls: [create("Tenant", values.name, { spec: { displayName: values.title || undefined } })],
            command: muster("tenant", "create", values.name, values.title && `--display-name=${values.title}`),
          }
        : null,
  });
}

/** @type {Column<v1.Tenant>[]} */
const TENANTS = [
  ["Tenant", ({ meta }) => h("a", { href: `#/${meta.name}/` }, h("b", null, meta.name))],
  ["Display name", (row) => row.display_name, "text roomy"],
  ["Status", (row) => row.status.text, "dim text roomy"],
  ["Actions", ({ meta }) => deleteButton("tenant", "Tenants/Delete", meta, { destroys: true }), "right"],
];

export function access() {
  const filter = { owner: "" };
  /** @param {v1.Token} token */
  const isWanted = (token) => `${token.owner} ${token.created_by} ${token.meta.name}`.toLowerCase().includes(filter.owner.trim().toLowerCase());
  return definePage({
    crumbs: [["Access"]],
    load() {
      // The problem of a provider changes without a new revision.
      reloadSoon();
      return Promise.all([
        all("Tenants/List", "tenants"),
        may("RoleBindings/List") ? all("RoleBindings/List", "role_bindings") : null,
        may("Tokens/List") ? all("Tokens/List", "tokens") : null,
        may("IdentityProviders/List") ? all("IdentityProviders/List", "providers") : null,
      ]);
    },
    view([tenants, bindings, tokens, providers]) {
      /** @type {(label: string, method: Method, run: () => void) => import("../dom.js").Child} */
      const add = (label, method, run) => action([icon("plus"), label], method, run, { class: "small end" });
      /** @type {<Row extends {meta: v1.Meta}>(columns: Column<Row>[], rows: Row[] | null, none: string) => import("../dom.js").Child} */
      const rows = (columns, records, none) => [
        records?.length
          ? table(columns, records.slice(0, ROWS_MAX), (row) => row.meta.resource)
          : empty(records ? none : "Only admins of the control plane can see this list."),
        records && records.length > ROWS_MAX && h("footer.note", null, `${records.length - ROWS_MAX} more; the command line lists all`),
      ];
      const { name, provider, roles } = caller();
      return [
        head("Access", {
          text: `You are ${name}${provider ? ` of ${provider}` : ""}, with the roles: ${roles.map(roleWord).join(", ") || "none"}.`,
          actions: provider && h("a.button", { href: link("login") }, "Log in to the command line"),
        }),
        card(
          "Tenants",
          add("Create a tenant", "Tenants/Apply", createTenant),
          rows(TENANTS, tenants, bindings ? "Begin by creating a tenant." : "You have no role in any tenant. Ask an admin for one."),
        ),
        card(
          "Roles",
          add("Grant a role", "RoleBindings/Grant", () => grant(tenants, providers ?? [], bindings ?? [])),
          rows(BINDINGS, bindings, "No roles."),
        ),
        card(
          "Identity providers",
          add("Add a provider", MANAGE, () => providerForm()),
          rows(PROVIDERS, providers, "Add a provider for single sign-on."),
        ),
        card(
          "Tokens and sign-ins",
          add("Create a token", "Tokens/Revoke", createToken),
          tokens && (tokens.length > FILTER_FROM || filter.owner) && h("div.pad", null, field("Find by owner or id", filter, "owner", { type: "search" })),
          rows(TOKENS, tokens?.filter(isWanted) ?? null, "No tokens."),
        ),
      ];
    },
  });
}
