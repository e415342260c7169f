// The tokens and sign-ins on the page Access.

import { call, details, requestId } from "../../api.js";
import { toast } from "../../app.js";
import { h } from "../../dom.js";
import { action, command } from "../../parts/basics.js";
import { field } from "../../parts/fields.js";
import { perform } from "../../parts/plan.js";
import { clock, count, muster } from "../../text.js";
import { deleteButton } from "../registry.js";

/** @import * as v1 from "../../v1.js" */
/** @import {Column} from "../../parts/basics.js" */

/** @type {Record<v1.PersonTokenUse, string>} */
const USES = { link: "Sign-in link", browser: "Browser", approval: "Approved login", cli: "Command line", ci: "CI job" };
const LISTED_MAX = 20;
export const RESTORED = "control/restore";

/** The button of the problem about a restored backup. @param {v1.Problem} problem */
export function confirmButton({ id, text }) {
  const ask = () =>
    perform({
      title: "Confirm the restored access",
      label: "Turn the tokens on",
      fields: () => [h("p", null, text), command(muster("token", "confirm"))],
      async run() {
        await call("Tokens/Confirm", { request_id: requestId() });
        return h("p", null, "The tokens of the backup are on.");
      },
    });
  return id === RESTORED && action("Confirm…", "Tokens/Confirm", ask, { class: "small" });
}

export function createToken() {
  const values = { kind: "api", name: "" };
  perform({
    title: "Create a token",
    label: "Create token",
    fields: () => [
      field("Purpose", values, "kind", { choices: { api: "API token, for programs and this console", operator: "Join token, for muster login" } }),
      field("Operator", values, "name", { required: true, note: "The token has this operator's roles." }),
    ],
    async run() {
      const { kind, name } = values;
      const made = await call("Tokens/Create", { kind: kind === "api" ? { api: { name } } : { operator: { name } } });
      return [command(made.token), h("p.note", null, `It is shown only now, and is valid until ${clock(made.expires_at)}.`)];
    },
  });
}

/** @param {v1.Token} token */
const ownerOf = ({ owner, kind }) => (kind.agent ? `tenant ${owner}` : owner || "control plane");

/** @param {v1.Token} token */
function purpose({ kind, uses_left, created_by }) {
  if (kind.person) return `${USES[kind.person.use ?? "browser"]}, through ${kind.person.provider}`;
  if (kind.sign_in) return kind.sign_in.link ? USES.link : USES.browser;
  const joins = `Joins ${kind.agent ? "hosts" : kind.operator ? "an operator" : "a control node"}, ${count(uses_left, "use")} left`;
  return `${kind.api ? "API token" : joins}${created_by ? `, created by ${created_by}` : ""}`;
}

/**
 * @param {string} title
 * @param {v1.Token[]} tokens
 */
function listed(title, tokens) {
  /** @param {v1.Token} token */
  const entry = (token) => h("li", null, h("code", null, token.meta.name), ` ${ownerOf(token)}: ${purpose(token)}`);
  const more = tokens.length > LISTED_MAX && h("li.note", null, `and ${tokens.length - LISTED_MAX} more`);
  return tokens.length > 0 && h("div", { key: title }, h("b", null, title), h("ul.dim", null, tokens.slice(0, LISTED_MAX).map(entry), more));
}

/** @param {v1.Token} token */
async function endAll({ owner, kind }) {
  // The name of a person can change, and another person can take it.
  const request = kind.person ? { person: kind.person.subject, provider: kind.person.provider } : { person: owner };
  const plan = await call("Tokens/RevokePerson", { ...request, validate_only: true }).catch((error) => toast(`Nothing has ended: ${details(error).message}.`));
  if (!plan) return;
  /** @param {v1.Token[]} tokens */
  const signIns = (tokens) => tokens.filter((own) => !own.created_by);
  /** @param {v1.Token[]} tokens */
  const created = (tokens) => tokens.filter((own) => own.created_by);
  const stay = "These tokens stay valid until you revoke them:";
  perform({
    title: `End all sign-ins of ${owner}`,
    label: "End all sign-ins",
    fields: () => [
      h(
        "p.dim",
        null,
        "Their open pages, terminals and forwards close too. ",
        kind.person && `To prevent a new sign-in, remove ${kind.person.use === "ci" ? "the job's role binding" : "the person at the provider"} first.`,
      ),
      listed("These sign-ins end:", signIns(plan.revoked)),
      listed("These tokens end too:", created(plan.revoked)),
      listed(stay, plan.remaining),
      command(muster("token", "revoke", `--person=${request.person}`, request.provider && `--provider=${request.provider}`)),
    ],
    async run() {
      const { revoked, remaining } = await call("Tokens/RevokePerson", { ...request, request_id: requestId() });
      return [
        h("p", null, `${count(signIns(revoked).length, "sign-in")} of ${owner} ended.`),
        listed("These tokens have ended:", created(revoked)),
        listed(stay, remaining),
      ];
    },
  });
}

/** @param {v1.Token} token */
function actions(token) {
  const { meta, kind, owner } = token;
  const attributes = { class: "small", "aria-label": `End all sign-ins of ${owner}` };
  return h(
    "span.buttons",
    null,
    (kind.person || kind.sign_in) && action("End all…", "Tokens/RevokePerson", () => endAll(token), attributes),
    deleteButton("token", "Tokens/Revoke", meta, { words: ["token", "revoke", meta.name] }),
  );
}

/** @type {Column<v1.Token>[]} */
export const TOKENS = [
  ["Owner", (row) => [h("b", null, ownerOf(row)), h("p.note", null, purpose(row))], "text"],
  ["Id", (row) => h("code.whole", null, row.meta.name), "roomy"],
  ["Valid until", (row) => (row.is_off ? "Off since the restore" : clock(row.expires_at)), "dim num roomy"],
  ["Actions", actions, "right"],
];
