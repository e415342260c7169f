// Deploys a package or an image, or edits a deployment: a form or a manifest beside its plan.

import { call, details } from "../api.js";
import { app, asked, definePage, link, resource, toast } from "../app.js";
import { h } from "../dom.js";
import { finishDraft } from "../drafts.js";
import { action, head, mark, segments } from "../parts/basics.js";
import { choicesOf, editor, field, section, tick } from "../parts/fields.js";
import { tagOf } from "../parts/image.js";
import { OWN } from "../parts/merge.js";
import { listObjects } from "../parts/objects.js";
import { outcomesOf, Plan, step } from "../parts/plan.js";
import { merged, Seen } from "../parts/seen.js";
import { secretChoices, secretFields, variableFields } from "../parts/variables.js";
import { applying, pairs } from "../text.js";
import { canaryFields } from "./deploy-canary.js";
import { chartFields, chartValuesOf } from "./deploy-chart.js";
import { changeOf, keyOf, manifestOf, mergedValues, overriddenOf, profileOf, valuesOf } from "./deploy-request.js";
import { settingsFields, settingsOf } from "./deploy-settings.js";

/** @import * as v1 from "../v1.js" */
/** @import {Form, WaveForm} from "./deploy-request.js" */

/** @typedef {{secrets: string[], labels: string[], clusters: string[]}} Known Suggestions for the fields. */

/** The line with the revision in the metadata of an exported manifest. */
const REVISION = /^ {2}revision: \d+$/m;

/** @param {{package?: string, deployment?: string}} source Neither: an image. */
export function deploy(source) {
  /** @type {Form & {stored: v1.ManifestFile | null, mode: string, manifest: string, generated: string, copied: string}} */
  const form = {
    stored: null,
    entry: null,
    existing: null,
    values: valuesOf({ entry: null, existing: null }),
    mode: "form",
    manifest: "",
    generated: "",
    copied: "",
  };
  let isLoaded = false;
  const formText = () => JSON.stringify({ ...form.values, reason: "" });
  /** @param {string} name */
  const entryOf = (name) => call("Catalog/Get", { tenant: app.tenant, package: name });
  /** @param {string} name */
  const read = (name) => call("Deployments/Get", { resource: resource(`deployments/${name}`) });
  const seen = new Seen("deployment", [], read, adopt);
  /** Whether the edited manifest lacks a change that somebody else has made since. */
  let isManifestOlder = false;
  const plan = new Plan(async () => {
    const { reason } = form.values;
    // The plan is guarded from a revision before the check, so that no change fits between the two.
    const since = source.deployment && (await call("Fleet/List", { tenant: app.tenant, kind: "deployments", deployment: source.deployment, page_size: 1 }));
    const revision = source.deployment ? await seen.check(source.deployment) : 0;
    if (revision === null) return null;
    if (form.mode === "form") return changeOf(form, since ? since.revision : undefined);
    const stored = form.stored && REVISION.exec(form.generated)?.[0];
    const text = stored ? form.manifest.replace(REVISION, (line) => (line === stored ? line.replace(/\d+/, String(revision)) : line)) : form.manifest;
    return {
      calls: [step("Apply/ApplyManifests", { tenant: app.tenant, reason, files: [{ name: "manifest", text }] })],
      command: applying(text, reason),
    };
  });

  /**
   * The package and the manifest of a deployment. They are read after it, so that a change in between is a conflict.
   * @param {v1.Deployment} existing
   */
  const partsOf = ({ meta, spec }) => Promise.all([entryOf(`${spec.package}@${spec.version}`), call("Fleet/GetManifest", { resource: meta.resource })]);

  /** @type {v1.CatalogPackage | null} That of `form.existing`, whichever version the user has chosen. */
  let storedEntry = null;

  async function begin() {
    if (source.deployment) {
      const existing = await read(source.deployment);
      [[storedEntry, form.stored], form.existing] = [await partsOf(existing), existing];
      seen.rows.set(source.deployment, existing);
    }
    form.entry = storedEntry ?? (source.package ? await entryOf(source.package) : null);
    form.values = valuesOf(form, asked("image"));
    form.copied = formText();
    isLoaded = true;
    plan.renew(0);
  }

  /**
   * Continues from somebody else's change, and keeps the user's edits.
   * @param {v1.Deployment} existing
   * @param {import("../parts/merge.js").Merge} merge
   */
  async function adopt(existing, merge) {
    const [entry, stored] = await partsOf(existing);
    const [before, theirs] = [valuesOf({ entry: storedEntry, existing: form.existing }), valuesOf({ entry, existing })];
    const [sides, entries] = [
      [before, form.values, theirs],
      [storedEntry, form.entry, entry],
    ];
    const sources = sides.map(({ image, version }, at) => (image ? `the image ${image}` : `${entries[at]?.item.name}@${version}`));
    const keepsSource = merge.side("Version", sources) === OWN;
    const values = mergedValues(merge, sides);
    if (merge.open.length) return;
    const isFormEdited = form.copied !== formText();
    if (!keepsSource) values.image = "";
    if (!keepsSource || values.version === before.version) [form.entry, values.version] = [entry, theirs.version];
    [form.existing, form.stored, form.values, storedEntry] = [existing, stored, values, entry];
    if (!isFormEdited) form.copied = formText();
    isManifestOlder = form.manifest !== form.generated;
    if (!isManifestOlder) form.manifest = form.generated = stored.text;
  }

  /** Shows somebody else's change when it happens, and not only with the next plan. */
  async function follow() {
    const wasInConflict = Boolean(seen.conflict);
    const isInConflict = (await seen.check(source.deployment ?? "")) === null;
    if (!plan.isBusy && (isInConflict !== wasInConflict || plan.error?.reason === "CONFLICT")) plan.renew(0);
  }

  async function changeVersion() {
    if (!form.entry) return;
    const { version } = form.values;
    plan.discard();
    const entry = await entryOf(`${form.entry.item.name}@${version}`).catch(() => null);
    if (entry && version === form.values.version) {
      // Ports, volumes and values that the user has not edited are those of the chosen version.
      const { network, ports, volumes } = merged(settingsOf(form), form.values, settingsOf({ ...form, entry }));
      const { chartValues, chartSet } = merged(chartValuesOf(form), form.values, chartValuesOf({ ...form, entry }));
      Object.assign(form.values, { network, ports, volumes, chartValues, chartSet });
      form.entry = entry;
    }
    form.values.version = form.entry.package.version;
    plan.renew(0);
  }

  /** @param {string} mode */
  async function changeMode(mode) {
    if (!form.entry) return;
    try {
      // A manifest that the user has edited stays.
      if (mode === "manifest" && form.manifest === form.generated) {
        form.manifest = form.generated = form.stored?.text ?? (await manifestOf(form, form.entry));
        if (!form.stored) form.copied = formText();
      }
      form.mode = mode;
      plan.renew(0);
    } catch (error) {
      toast(`Correct the form first: ${details(error).message}.`);
    }
  }

  const planned = () => plan.answers?.flatMap(outcomesOf).findLast((outcome) => outcome.resource.startsWith(resource("deployments/")));

  /** The name of an existing deployment that a new image would replace. */
  function replaced() {
    const own = form.entry ? undefined : planned();
    const isNew = own?.changes.some((change) => /^(spec\.)?package$/.test(change.field) && change.before === undefined);
    return own?.changed && !isNew && own.resource.split("/").at(-1);
  }

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    const [applied, left] = [planned(), app.leaving.signal];
    if (!(await plan.apply())) return;
    finishDraft(page);
    toast("Applied.");
    if (!left.aborted) location.assign(link(applied?.resource.slice(resource("").length) ?? "deployments"));
  }

  // The plan of an image asks its registry, so half a name gets none.
  /** @param {Event} event */
  const oninput = ({ target }) => (/** @type {Element} */ (target).matches("[data-later]") ? plan.discard() : plan.renew());

  const page = definePage({
    crumbs: source.deployment
      ? [["Deployments", "deployments"], [source.deployment, `deployments/${source.deployment}`], ["Edit"]]
      : [["Catalog", "catalog"], ["Deploy"]],
    async load() {
      if (!isLoaded) await begin();
      else if (source.deployment && !plan.isBusy) await follow();
      const tenant = app.tenant;
      const [secrets, { keys }, clusters] = await Promise.all([
        listObjects("secrets"),
        call("Fleet/ListLabels", { tenant, kind: "clusters" }),
        call("Fleet/List", { tenant, kind: "clusters" }),
      ]);
      return {
        secrets: secrets.flatMap(({ meta, spec }) => spec.secret.keys.map((key) => `${meta.name}/${key}`)),
        labels: keys
          .filter((label) => label.values_total <= 50)
          .flatMap((label) => Object.keys(label.values).flatMap((value) => pairs({ [label.key]: value }))),
        clusters: clusters.rows.map((row) => row.name),
      };
    },
    view(known) {
      const { entry, values, mode } = form;
      const title = source.deployment ? `Edit ${source.deployment}` : `Deploy ${entry?.item.name ?? "an image"}`;
      const status = plan.answers
        ? "Nothing is applied yet."
        : seen.conflict
          ? "Review the other change."
          : plan.error
            ? "Correct the form."
            : "Waiting for the form.";
      const manifest = section("Manifest", "Every field of a deployment.", field("YAML", form, "manifest", { rows: 24, wide: true, numbered: [] }));
      const isOtherEdited = mode === "form" ? form.manifest !== form.generated : form.copied !== formText();
      const warnings = [
        isOtherEdited && `Your edits in the ${mode === "form" ? "manifest" : "form"} are not part of this plan.`,
        mode === "manifest" && isManifestOlder && "Your manifest is older than the deployment. Check which of the other changes this plan undoes.",
        replaced() && `The deployment ${replaced()} exists. This replaces its image.`,
      ];
      return [
        head(title, {
          text: entry && h("span.clamp", null, entry.package.catalog?.description),
          actions: [
            (!entry || form.existing?.meta.annotations["muster/compose"]) &&
              action(entry ? "Edit the Compose file" : "Deploy a Compose file", "Deployments/Deploy", link(entry ? `compose/${source.deployment}` : "compose")),
            entry && segments({ form: "Form", manifest: "Manifest" }, mode, changeMode),
          ],
        }),
        h(
          "form.split.form",
          { onsubmit, oninput, novalidate: true },
          h(
            "div",
            null,
            mode === "form"
              ? [
                  sourceFields(form, changeVersion, () => plan.renew(0)),
                  valueFields(form, known, plan.error?.metadata ?? {}),
                  chartFields(form),
                  settingsFields(form),
                  targetFields(form, known, plan),
                  waveFields(form),
                  form.existing && canaryFields(values, known.clusters),
                ]
              : manifest,
            section("History", "Shown with this generation.", field("Reason", values, "reason", { wide: true })),
          ),
          h(
            "section.card.plan",
            null,
            h("header", null, h("h2", null, "Plan"), h("span.end.note", null, status)),
            seen.conflict && !plan.isBusy && h("div.pad", { key: "conflict" }, seen.view()),
            warnings.map((text) => text && h("div.pad", null, h("p.alert", null, mark("warn"), text))),
            plan.view(),
            plan.footer({
              label: source.deployment ? "Apply" : "Deploy",
              method: "Deployments/Deploy",
              name: replaced() || values.name || app.tenant,
              destroys: Boolean(replaced()),
            }),
          ),
        ),
      ];
    },
  });
  return page;
}

/**
 * @param {Form} form
 * @param {() => void} changeVersion
 * @param {() => void} renew
 */
function sourceFields(form, changeVersion, renew) {
  const { entry, existing, values } = form;
  const chosen = profileOf(form)?.name;
  /** @param {v1.Profile} profile */
  const choice = ({ name, display_name, description }) =>
    h(
      "label",
      { key: name },
      h("b", null, display_name || name),
      h("input", { type: "radio", name: "profile", checked: name === chosen, oninput: () => Object.assign(values, { profile: name }) }),
      h("span.note.clamp", null, description),
    );
  const profiles = entry?.package.catalog?.profiles ?? [];
  const deployed = (existing && entry?.package.applications[0].artifacts.main) || "";
  const tag = tagOf(values.image || deployed);
  const takesImage = !entry || (existing && entry.package.applications.length === 1);
  return section(
    entry ? "Package" : "Image",
    profiles.length ? "A profile sets the base values." : "The software to run.",
    field("Name", values, "name", { disabled: Boolean(existing) }),
    entry &&
      field("Version", values, "version", {
        choices: choicesOf([...new Set([...entry.item.versions, values.version])]),
        onchange: changeVersion,
        "data-later": true,
        disabled: Boolean(values.image),
      }),
    takesImage &&
      field(entry ? "Or another image" : "Image", values, "image", {
        wide: Boolean(entry),
        placeholder: "web:1.0",
        note: tag && (values.image ? tag : existing?.rollout ? `Its update has ${tag}.` : `It runs ${tag}.`),
        onchange: renew,
        "data-later": true,
      }),
    profiles.length > 0 && h("fieldset.choices.wide", { "aria-label": "Profile" }, profiles.map(choice)),
  );
}

/**
 * @param {Form} form
 * @param {Known} known
 * @param {Record<string, string>} problems The details of a rejection.
 */
function valueFields(form, known, problems) {
  const { entry, values } = form;
  const parameters = profileOf(form)?.parameters ?? [];
  /** @param {v1.Parameter} parameter */
  const parameter = (parameter) => {
    const key = keyOf(form, parameter);
    const error = problems[`parameter.${key}`];
    const choices = parameter.secret
      ? secretChoices(known.secrets, values.parameters[key])
      : parameter.type === "boolean"
        ? { "": `Default${parameter.default ? `: ${parameter.default}` : ""}`, true: "true", false: "false" }
        : undefined;
    const options = {
      choices,
      exact: !choices,
      required: parameter.mandatory,
      placeholder: parameter.default,
      suggestions: parameter.suggested_values,
      note: parameter.description,
      error: error?.startsWith("missing") ? "" : error?.replace(/^\w+: /, "It "),
    };
    return field(key, values.parameters, key, options);
  };
  const ofDatabases = overriddenOf(form).flatMap(([name, value]) =>
    typeof value !== "string" && value.database_ref ? [`${name} is the ${value.database_ref.field} of the database ${value.database_ref.name}.`] : [],
  );
  const variables = (entry?.package.applications.length ?? 1) === 1 && [
    variableFields(values.variables),
    secretFields(values.secrets, known.secrets),
    ofDatabases.length > 0 && h("p.note.wide", null, ofDatabases.join(" ")),
  ];
  return (
    (parameters.length > 0 || variables) &&
    section("Values", parameters.length ? "The package defines these fields." : "Added to those of the package.", parameters.map(parameter), variables)
  );
}

/**
 * @param {Form} form
 * @param {Known} known
 * @param {Plan} plan
 */
function targetFields({ values }, known, plan) {
  /** @param {string} by */
  const choose = (by) => {
    values.by = by;
    plan.renew(0);
  };
  return section(
    "Clusters",
    "By label or by name.",
    h("div.wide", null, segments({ selector: "By label", clusters: "By name", required: "Where required" }, values.by, choose)),
    values.by === "selector" &&
      field("With all these labels", values, "selector", {
        wide: true,
        placeholder: "kind=shop, region=north",
        suggestions: known.labels,
        note: "Also ring!=pilot, region in (north,south), gpu or !gpu. Clusters that match later get it too.",
      }),
    values.by === "clusters" &&
      field("Cluster names", values, "clusters", { wide: true, lines: true, placeholder: "north, south", suggestions: known.clusters }),
  );
}

/** @param {Form} form */
function waveFields({ entry, existing, values }) {
  /** @param {WaveForm} wave */
  const wave = (wave) => [field("Clusters", wave, "clusters", { placeholder: "5, 25% or ring=pilot" }), field("Soak", wave, "soak", { placeholder: "30m" })];
  return (
    entry &&
    !existing &&
    section(
      "Later updates",
      "Without waves, one cluster goes first, and each later wave is larger.",
      editor("wave", values.waves, wave),
      field("After a failure", values, "onFailure", { choices: { rollback: "Roll back", pause: "Pause" } }),
      tick("Rehearse each update on a copy of the data first", values, "rehearse"),
    )
  );
}
