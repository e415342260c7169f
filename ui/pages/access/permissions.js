// What somebody may do, and where.

import { call } from "../../api.js";
import { caller, definePage, link } from "../../app.js";
import { h } from "../../dom.js";
import { card, empty, facts, head } from "../../parts/basics.js";
import { count, sentence, some } from "../../text.js";
import { roleWord } from "./bindings.js";

/** @import * as v1 from "../../v1.js" */

/** @param {v1.Permission} permission */
const permissionView = ({ binding, roles, place, people, allows, cluster_count, clusters, notes }) =>
  h(
    "section.card",
    { key: binding },
    h("header", null, h("h2", null, roles.map(roleWord).join(", "))),
    facts([
      ["Where", sentence(place)],
      ["Who", sentence(people)],
      ["Covers now", [count(cluster_count, "cluster"), clusters.length > 0 && `: ${some(clusters, cluster_count, clusters.length)}`]],
      ["Allows", allows.map((text) => h("p", null, sentence(text)))],
      ["Notes", notes.length > 0 && notes.map((text) => h("p.warn", null, sentence(text)))],
    ]),
  );

/** @param {string} [name] Of an operator, or of a binding of people. Without it, the page is about the caller. */
export const permissions = (name) =>
  definePage({
    crumbs: name ? [["Access", "access"], [name]] : [["Permissions"]],
    load: () => call("Callers/GetPermissions", { name }),
    view: (found) => [
      head(`What ${found.name} may do, and where`, {
        actions: !name && caller().provider && h("a.button", { href: link("login") }, "Log in to the command line"),
      }),
      found.permissions.length ? found.permissions.map(permissionView) : card("Roles", null, empty("No roles.", "An admin can grant one.")),
    ],
  });
