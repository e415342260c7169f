// Plans a change with `validate_only`, shows the plan, and applies exactly that plan.

import { ApiError, call, details, json, requestId } from "../api.js";
import { app, closeDialog, openDialog, toast } from "../app.js";
import { h } from "../dom.js";
import { finishDraft } from "../drafts.js";
import { obstacle } from "../rights.js";
import { count, number, sentence, some } from "../text.js";
import { withoutFlags } from "../wording.js";
import { command, diff, fileDiffs, mark, problem } from "./basics.js";
import { field } from "./fields.js";
import { removalsOf, reportsOf, reportView } from "./report.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure, Method, MethodWith, RequestOf} from "../api.js" */
/** @import {Child} from "../dom.js" */

/** @typedef {v1.Outcome | v1.ApplyResponse} Answer */
/** @typedef {MethodWith<{request: {validate_only: boolean}, response: Answer | {outcome?: v1.Outcome}}>} PlannedMethod */
/** @typedef {MethodWith<{request: {resource: string, validate_only: boolean}, response: Answer}>} ResourceMethod */
/** @typedef {{method: PlannedMethod, request: RequestOf<PlannedMethod>}} Step */
/** @typedef {{calls: Step[], command: string, preview?: Preview}} Change */

/**
 * @typedef {object} Preview The plan of what the calls set off, if their own answers lack it.
 * @property {Answer} [answer]
 * @property {Child} view The parts that `answer` lacks.
 * @property {unknown} stakes Those of them that the user consents to.
 * @property {boolean} isGrave Whether the user has to type the name.
 */

/** Methods that reject a change if something that it depends on has changed since its plan. Pause, cancel and retry never do. */
const GUARDED =
  /^(Apply\/|Deployments\/(Deploy|Scale|Rollback)$|Hosts\/(Cordon|DeclareLost|Distrust|Replace)$|Volumes\/(Use|AcceptLoss)$|Databases\/Drop$|\w+\/Delete$)/;
const TYPING_MS = 400;
/** The button stays disabled this long after a plan that the user did not ask for, so that a second click does not accept it. */
const NOTICE_MS = 1_000;
const ITEMS_OPEN = 8;

/**
 * One call of a change. Unlike a literal, it has its request checked against its method.
 * @template {PlannedMethod} M
 * @param {M} method
 * @param {RequestOf<M>} request
 * @returns {Step}
 */
export const step = (method, request) => ({ method, request });

/** @param {Answer} answer */
export const outcomesOf = (answer) => ("outcomes" in answer ? answer.outcomes : [answer]);

/**
 * The plan of one call. The answers about restores have it in a field.
 * @param {Step} step
 */
async function planOf({ method, request }) {
  const answer = await call(method, { ...request, validate_only: true });
  return /** @type {Answer} */ ("outcome" in answer ? answer.outcome : answer);
}

/** @param {Answer[]} answers */
const keptFilesOf = (answers) => answers.flatMap((answer) => ("outcomes" in answer && answer.compose_files) || []).at(0);

/** @param {Answer} answer */
const imagesOf = (answer) => ("images" in answer ? answer.images : {});

/** @param {Answer[] | null} answers */
const rollbackOf = (answers) => answers?.flatMap(outcomesOf).find((outcome) => outcome.rollback)?.rollback;

/** @param {v1.RollbackResult} rollback */
const resultOf = ({ text }) => sentence(withoutFlags(text).replaceAll("`", ""));

/**
 * Rejects a change whose tags no longer name the images of its plan. Tags of other registries have no revision.
 * @param {Step} step
 * @param {Record<string, string>} planned
 */
async function checkImages({ method, request }, planned) {
  if (!Object.keys(planned).length) return;
  const images = imagesOf(await planOf({ method, request }));
  const moved = Object.keys(planned).find((name) => images[name] !== planned[name]);
  if (moved) throw new ApiError({ code: "ABORTED", reason: "CONFLICT", message: `${moved} now refers to a different image` });
}

/**
 * The request of a change as text. Its reason has no effect on the plan.
 * @param {Change} change
 */
const subjectOf = ({ calls }) => JSON.stringify(calls, (key, value) => (key === "reason" ? undefined : value instanceof Blob ? value.size : value));

/**
 * The parts of a plan that the user consents to, as text.
 * @param {Answer[]} answers
 * @param {Preview} [preview]
 */
const stakesOf = (answers, preview) =>
  JSON.stringify([
    answers.map((answer) => [outcomesOf(answer).map((outcome) => outcome.changes), answer.forecast?.versions, answer.forecast?.losses]),
    reportsOf(answers).map((report) => report.losses),
    keptFilesOf(answers)?.diffs,
    preview?.stakes,
  ]);

/**
 * Rejects a change whose preview is outdated. No revision guards a repository.
 * @param {Preview} shown
 * @param {Preview | undefined} present
 */
function checkPreview(shown, present) {
  const [before, after] = [shown, present].map((own) => stakesOf(own?.answer ? [own.answer] : [], own));
  if (before !== after) throw new ApiError({ code: "ABORTED", reason: "CONFLICT", message: "the plan is no longer the same" });
}

/** @param {v1.DataLoss} loss */
function lossView({ fate, summary, effect, items, total }) {
  /** @param {v1.LostData} item */
  const line = (item) => h("li", null, h("code", null, item.text));
  const rest = total - ITEMS_OPEN;
  return h(
    "li.loss",
    null,
    mark(fate === "deleted" ? "fail" : "warn"),
    h(
      "div",
      null,
      h("b", null, sentence(summary)),
      h("ul", null, items.slice(0, ITEMS_OPEN).map(line)),
      rest > 0 &&
        h(
          "details",
          null,
          h("summary.note", null, `and ${number(rest)} more`),
          h("ul", null, items.slice(ITEMS_OPEN).map(line)),
          total > items.length && h("p.note", null, `Only the first ${number(items.length)} are listed.`),
        ),
      effect && h("p.note", null, sentence(effect.replaceAll("`", ""))),
    ),
  );
}

/** @typedef {Exclude<keyof v1.Forecast, "clusters" | "jobs" | "troubles" | "waves" | "versions" | "losses" | "names_losses">} Figure */

export class Plan {
  /** @type {Change | null} The change that `answers` or `error` are about. */
  change = null;
  /** @type {Answer[] | null} */
  answers = null;
  /** @type {Failure | null} */
  error = null;
  note = "";
  isBusy = false;
  confirmation = { name: "" };
  #round = 0;
  /** @type {string[]} The same for each try of one plan. */
  #ids = [];
  /** The last plan that was shown. */
  #seen = { subject: "", stakes: "" };
  #isNew = false;
  #timer = 0;
  #resumptions = 0;

  /** @param {() => Change | null | Promise<Change | null>} describe Returns null while the form is incomplete. */
  constructor(describe) {
    this.describe = describe;
  }

  /** Discards the plan, because the form has changed. */
  discard() {
    // A name that was typed before the form was left does not confirm anything now.
    if (this.#resumptions !== app.resumptions) [this.#resumptions, this.confirmation.name] = [app.resumptions, ""];
    [this.answers, this.note] = [null, ""];
    app.draw();
    return ++this.#round;
  }

  /** @param {number} [delay] */
  async renew(delay = TYPING_MS) {
    const round = this.discard();
    await new Promise((resolve) => setTimeout(resolve, delay));
    if (round !== this.#round) return;
    /** @type {Answer[]} */
    const answers = [];
    let [change, error] = [/** @type {Change | null} */ (null), /** @type {Failure | null} */ (null)];
    try {
      change = await this.describe();
      for (const own of change?.calls ?? []) answers.push(await planOf(own));
      if (change?.preview?.answer) answers.push(change.preview.answer);
    } catch (thrown) {
      error = details(thrown);
    }
    if (round !== this.#round) return;
    [this.change, this.answers, this.error, this.#ids] = [change, change && !error ? answers : null, error, []];
    if (change && !error) this.#compare({ subject: subjectOf(change), stakes: stakesOf(answers, change.preview) });
    app.draw();
  }

  /**
   * A typed name holds only for the plan that was shown with it.
   * @param {{subject: string, stakes: string}} shown
   */
  #compare(shown) {
    const seen = this.#seen;
    this.#seen = shown;
    if (shown.stakes === seen.stakes) return;
    this.confirmation.name = "";
    if (shown.subject === seen.subject) this.#announce("Something else has changed meanwhile.");
  }

  /** @param {string} cause The reason for a plan that the user did not ask for. */
  #announce(cause) {
    [this.note, this.confirmation.name, this.#isNew] = [`${cause} This is the new plan.`, "", true];
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      this.#isNew = false;
      app.draw();
    }, NOTICE_MS);
  }

  get #losses() {
    return (this.answers ?? []).flatMap((answer) => answer.forecast?.losses ?? []);
  }

  /** Returns whether it was applied. */
  async apply() {
    const { change, answers } = this;
    if (!change || !answers || this.isBusy || this.#isNew) return false;
    this.isBusy = true;
    app.draw();
    let done = 0;
    try {
      if (change.preview && !this.#ids.length) checkPreview(change.preview, (await this.describe())?.preview);
      for (const { method, request } of change.calls) {
        if (!this.#ids[done]) await checkImages({ method, request }, imagesOf(answers[done]));
        this.#ids[done] ??= requestId();
        const guard = GUARDED.test(method) && { at_revision: answers[done].revision };
        const kinds = removalsOf(answers[done]);
        const consent = kinds.length > 0 && { allow_removal: kinds };
        await call(method, { ...request, ...guard, ...consent, ...(method !== "Secrets/Set" && { request_id: this.#ids[done] }) });
        done++;
      }
      return true;
    } catch (thrown) {
      const error = details(thrown);
      const part = done ? `${done} of ${change.calls.length} changes were applied. ` : "";
      if (error.reason === "CONFLICT") {
        await this.renew(0);
        const cause = `${part || "Nothing was applied. "}Another change came first: ${error.message}.`;
        if (this.answers) this.#announce(cause);
        else this.note = cause;
      } else {
        const isUnknown = error.mayBeApplied;
        if (!isUnknown) this.#ids.length = done;
        [this.error, this.note] = [error, part + (isUnknown ? "It may have been applied. Trying again is safe." : "")];
      }
      return false;
    } finally {
      this.isBusy = false;
      app.reload();
    }
  }

  /** @param {Figure} name A count of the forecasts. */
  total(name) {
    return (this.answers ?? []).reduce((total, answer) => total + (answer.forecast?.[name] ?? 0), 0);
  }

  /** The jobs, the data that they lose, the versions, the obstacles and the changed fields. */
  view() {
    /** @type {Answer[]} */
    const answers = this.answers ?? [];
    const outcomes = answers.flatMap(outcomesOf);
    /** @type {(name: Figure, label: string) => Child} */
    const figure = (name, label) => h("div", null, h("dt.note", null, label), h("dd", { class: !this.total(name) && "dim" }, number(this.total(name))));
    /** @param {v1.Outcome} outcome */
    const changed = (outcome) =>
      outcome.changes.length > 0 && h("div.pad", null, h("b", null, outcome.resource.split("/").slice(2).join("/") || outcome.resource), diff(outcome.changes));
    const [checks, files] = [this.#checks(answers), keptFilesOf(answers)];
    const same = files?.changed ? "Only the kept files change. No job restarts." : "This changes nothing.";
    return [
      this.note && h("div.pad", { key: "note" }, h("p.alert", { role: "alert" }, mark("warn"), this.note)),
      this.error && h("div.pad", { key: "error" }, problem(this.error)),
      this.answers && this.change?.preview?.view,
      reportsOf(answers).map(reportView),
      this.total("clusters_total") > 0 &&
        h("dl.pad.figures", null, figure("starts", "jobs start"), figure("restarts", "restart"), figure("moves", "move"), figure("stops", "stop")),
      checks.length + this.#losses.length > 0 &&
        h(
          "ul.pad.checks",
          null,
          this.#losses.map(lossView),
          checks.map(([tone, title, text]) =>
            h("li", null, mark(tone), h("div", null, h("b", null, title), Array.isArray(text) ? text : h("p.note", null, text))),
          ),
        ),
      fileDiffs(files?.diffs ?? []),
      outcomes.slice(0, 5).map(changed),
      outcomes.length > 5 && h("p.pad.note", null, `and ${count(outcomes.length - 5, "more resource")}`),
      outcomes.length > 0 && outcomes.every((outcome) => !outcome.changed) && h("p.pad.dim", null, same),
    ];
  }

  /**
   * @param {Answer[]} answers
   * @returns {[string, string, Child?][]}
   */
  #checks(answers) {
    const forecasts = answers.flatMap((answer) => answer.forecast ?? []);
    const clusters = forecasts.flatMap((forecast) => forecast.clusters);
    const troubles = forecasts.flatMap((forecast) => forecast.troubles);
    const waves = forecasts.flatMap((forecast) => forecast.waves);
    const [total, placed] = [this.total("clusters_total"), this.total("starts") + this.total("moves") + this.total("restarts")];
    const order = total > 1 && (waves.length > 1 ? `in waves of ${waves.map(number).join(", ")}` : "all at once");
    const versions = forecasts.flatMap((forecast) => forecast.versions ?? []).slice(0, ITEMS_OPEN);
    const absence = versions.length ? "A cluster is updated when one of its hosts reconnects." : "No job can start on a cluster without a host in contact.";
    const rollback = rollbackOf(answers);
    const all = [
      rollback && [rollback.only_cancels ? "warn" : "busy", resultOf(rollback)],
      ...versions.map((version) => ["busy", sentence(version.text)]),
      this.total("versions_total") > versions.length && ["busy", `and ${count(this.total("versions_total") - versions.length, "more deployment")}`],
      total > 0 && ["busy", [count(total, "cluster"), order].filter(Boolean).join(", "), some(clusters, total)],
      this.total("production") > 0 && ["warn", `${number(this.total("production"))} in production`],
      placed > 0 &&
        !troubles.length &&
        !this.total("stays") && ["ok", placed > this.total("checked") ? `The first ${count(this.total("checked"), "job")} have room` : "All jobs have room"],
      ...troubles.map((trouble) => [
        "warn",
        `${count(trouble.jobs, "job")} on ${count(trouble.clusters_total, "cluster")} would wait`,
        `${trouble.text} (${some(trouble.clusters, trouble.clusters_total)})`,
      ]),
      this.total("unreachable") > 0 && ["lost", `${count(this.total("unreachable"), "cluster")} out of contact`, absence],
      this.total("stays") > 0 && ["warn", `${count(this.total("stays"), "job")} cannot move`, "No other host has room."],
      ...answers
        .flatMap((answer) => ("required" in answer ? answer.required : []))
        .map((required) => ["busy", `${required.package} is ${required.change}`, `Required by ${required.required_by.join(", ") || "no other deployment"}.`]),
      ...answers.flatMap((answer) => answer.warnings).map(warningCheck),
    ];
    return /** @type {[string, string, Child?][]} */ (all.filter(Boolean));
  }

  /**
   * The command and the button. Stopping jobs in production, removals, and data that is deleted or out of sight ask for `name`.
   * @param {{label: string, method: Method, name: string, destroys?: boolean}} button
   */
  footer({ label, method, name, destroys }) {
    const removes = reportsOf(this.answers ?? []).some((report) => report.losses.length > 0);
    const isGrave = destroys || removes || this.change?.preview?.isGrave || this.#losses.length > 0;
    const asks = this.answers && (isGrave || (this.total("stops") > 0 && this.total("production") > 0));
    const clusters = this.total("clusters_total");
    const disabled = !this.answers || this.isBusy || this.#isNew || Boolean(obstacle(method)) || Boolean(asks && this.confirmation.name !== name);
    /** @param {Event} event */
    const keep = (event) => event.stopPropagation();
    return [
      this.change && this.answers && h("div.pad", { key: "command" }, command(this.change.command)),
      asks && h("div.pad", { key: "name", oninput: keep, onchange: keep }, field(`Type ${name} to confirm`, this.confirmation, "name")),
      h(
        "footer",
        null,
        obstacle(method) && h("span.note", null, obstacle(method)),
        h(
          "button.button.end",
          { type: "submit", disabled, class: isGrave || this.total("stops") ? "danger" : "primary" },
          label,
          clusters > 0 && ` on ${count(clusters, "cluster")}`,
        ),
      ),
    ];
  }
}

/**
 * @typedef {object} Proposal
 * @property {string} title
 * @property {string | (() => string)} label The verb on its button.
 * @property {Method} method The method whose permission it needs.
 * @property {() => Change | null | Promise<Change | null>} change
 * @property {string} [name] The word that confirms it.
 * @property {() => boolean} [destroys] Whether data is lost.
 * @property {string} [text]
 * @property {string | (() => string | false)} [done] The message afterwards, if the change only sets something off.
 * @property {() => Child} [fields]
 * @property {() => void} [applied] It is called even if the user has closed the dialog meanwhile.
 * @property {string | (() => string)} [next] The address to go to afterwards.
 */

/**
 * Opens a dialog that shows the plan of a change, and applies it.
 * @param {Proposal} proposal
 */
export function propose({ title, label, method, change, name = app.tenant, destroys, text, done, fields, applied, next }) {
  const plan = new Plan(change);
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    const dialog = app.dialog;
    const rollback = rollbackOf(plan.answers);
    if (!(await plan.apply())) return;
    if (dialog) finishDraft(dialog);
    applied?.();
    const result = rollback?.only_cancels ? `${title}: only the waiting update was cancelled.` : `${title}: done.`;
    toast((typeof done === "function" ? done() : done) || (rollback ? `${result} ${resultOf(rollback)}` : result));
    // The user may have left it meanwhile, and opened another one.
    if (app.dialog !== dialog) return;
    closeDialog();
    if (next) location.assign(typeof next === "string" ? next : next());
  };
  openDialog(title, () =>
    h(
      "form.card",
      { onsubmit, oninput: () => plan.renew() },
      (text || fields) && h("div.pad.form-rows", { key: "fields" }, text && h("p.dim", null, text), fields?.()),
      plan.view(),
      plan.footer({ label: typeof label === "string" ? label : label(), method, name, destroys: destroys?.() }),
    ),
  );
  plan.renew(0);
}

/**
 * Opens a dialog for a call that has no plan and must not be repeated, such as one that creates a token.
 * @param {object} options
 * @param {string} options.title
 * @param {string} options.label
 * @param {() => Child} options.fields
 * @param {() => Promise<Child>} options.run Returns the content that replaces the form.
 */
export function perform({ title, label, fields, run }) {
  /** @type {{result: Child, error: Failure | null, isBusy: boolean}} */
  const own = { result: null, error: null, isBusy: false };
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    own.isBusy = true;
    app.draw();
    await run().then(
      (result) => Object.assign(own, { result }),
      (error) => Object.assign(own, { error: details(error) }),
    );
    own.isBusy = false;
    app.reload();
  };
  const form = () =>
    h(
      "form.card",
      { onsubmit },
      h("div.pad.form-rows", null, fields(), own.error && problem(own.error)),
      h("footer", null, h("button.button.primary.end", { type: "submit", disabled: own.isBusy || app.offlineSince > 0 }, label)),
    );
  openDialog(title, () => (own.result ? h("div.pad.form-rows", null, own.result) : form()));
}

/**
 * A call that changes only the given fields of resources.
 * @param {string} kind
 * @param {string[]} names
 * @param {{labels?: Record<string, string | null>, spec?: object}} fields
 */
export function patch(kind, names, { labels, spec }) {
  const documents = names.map((name) => json({ apiVersion: "muster/v1", kind, metadata: { name, labels }, spec }));
  return step("Apply/ApplyManifests", { tenant: app.tenant, mode: "patch", files: [{ name: "form", text: documents.join("\n---\n") }] });
}

/**
 * A call that creates a resource, and fails if it exists. `text` is its manifest.
 * @param {string} kind
 * @param {string} name
 * @param {{labels?: Record<string, string | null>, spec?: object}} fields
 */
export function create(kind, name, { labels, spec }) {
  const text = json({ apiVersion: "muster/v1", kind, metadata: { name, labels, revision: 0 }, spec });
  return { ...step("Apply/ApplyManifests", { tenant: app.tenant, files: [{ name: "form", text }] }), text };
}

/**
 * Opens a list of actions.
 * @param {string} title
 * @param {([string, Method, () => void] | false)[]} actions Each with its label and the method whose permission it needs.
 */
export function offer(title, actions) {
  /** @param {[string, Method, () => void] | false} action */
  const entry = (action) =>
    action &&
    h(
      "li",
      null,
      h("button", { type: "button", disabled: Boolean(obstacle(action[1])), title: obstacle(action[1]) || undefined, onclick: action[2] }, action[0]),
    );
  openDialog(title, () => h("ul.menu-list", null, actions.map(entry)));
}

/**
 * Below the sentence of a warning there may be commands, each after a comment.
 * @param {v1.Warning} warning
 */
function warningCheck({ code, message }) {
  const [first, ...lines] = code === "HOST_SETTINGS" ? message.split("\n  ") : [message];
  return ["warn", sentence(withoutFlags(first)), lines.map((line) => (line.startsWith("# ") ? h("p.note", null, line.slice(2)) : command(line)))];
}
