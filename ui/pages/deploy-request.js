// Turns the form of a deployment into a request. An edit sends only the changed fields, so those that the form lacks stay.

import { app } from "../app.js";
import { quoted } from "../parts/merge.js";
import { step } from "../parts/plan.js";
import { isEqual } from "../parts/seen.js";
import { parseSelector, selectorText } from "../parts/selector.js";
import { secretsOf, variablesOf } from "../parts/variables.js";
import { applying, invalid, list, muster, pairs, yaml } from "../text.js";
import { canaryFlag, canaryOf } from "./deploy-canary.js";
import { chartChange, chartOf, chartValuesOf } from "./deploy-chart.js";
import { hasSettings, limitsOf, onlyApplication, settingsChange, settingsOf } from "./deploy-settings.js";

/** @import * as v1 from "../v1.js" */
/** @import {RequestOf} from "../api.js" */
/** @import {Merge} from "../parts/merge.js" */
/** @import {SecretForm, VariableForm} from "../parts/variables.js" */
/** @import {ChartForm} from "./deploy-chart.js" */
/** @import {SettingsForm} from "./deploy-settings.js" */

/** @typedef {{by: string, selector: string, clusters: string}} TargetsForm */
/** @typedef {{clusters?: string, soak?: string}} WaveForm */
/** @typedef {Record<"name" | "version" | "image" | "profile" | "reason" | "canary" | "onFailure", string>} TextFields */
/** @typedef {TextFields & TargetsForm & SettingsForm & ChartForm & {parameters: Record<string, string>, variables: VariableForm[], secrets: SecretForm[], waves: WaveForm[], rehearse: boolean}} Values */
/** @typedef {{entry: v1.CatalogPackage | null, existing: v1.Deployment | null, values: Values}} Form The resources that it began with, and its values. */

/** @param {v1.Value} value A literal, or a reference to a secret. A parameter cannot refer to a database. */
const shown = (value) => (typeof value === "string" ? value : `${value.secret_ref?.name}/${value.secret_ref?.key}`);

/**
 * The variables that a deployment adds to those of its package.
 * @param {Pick<Form, "entry" | "existing">} form
 */
export const overriddenOf = ({ entry, existing }) =>
  Object.entries(existing?.spec.overrides[entry?.package.applications[0].name ?? ""]?.env ?? {}).sort(([one], [other]) => one.localeCompare(other));

/**
 * The first values of the form.
 * @param {Pick<Form, "entry" | "existing">} form
 * @param {string} [image]
 * @returns {Values}
 */
export function valuesOf({ entry, existing }, image = "") {
  const { targets = {}, parameters = {}, profile = "" } = existing?.spec ?? {};
  const variables = overriddenOf({ entry, existing });
  return {
    name: existing?.meta.name ?? entry?.item.name ?? "",
    version: entry?.package.version ?? "",
    image,
    profile,
    reason: "",
    canary: "",
    parameters: Object.assign(Object.create(null), Object.fromEntries(Object.entries(parameters).map(([key, value]) => [key, shown(value)]))),
    variables: variables.flatMap(([name, value]) => (typeof value === "string" ? [{ name, value }] : [])),
    secrets: variables.flatMap(([name, value]) =>
      typeof value !== "string" && value.secret_ref ? [{ name, source: shown(value), file: value.secret_ref.file, path: value.secret_ref.path }] : [],
    ),
    ...settingsOf({ entry, existing }),
    ...chartValuesOf({ entry, existing }),
    by: Object.keys(targets)[0] ?? "selector",
    selector: selectorText(targets.selector ?? {}, ", "),
    clusters: targets.clusters?.join(", ") ?? "",
    waves: [],
    onFailure: "rollback",
    rehearse: false,
  };
}

/**
 * The way to choose clusters and its field count as one value. Only lists of names can be joined.
 * @param {Merge} merge
 * @param {Values[]} sides
 * @returns {TargetsForm}
 */
function mergedTargets(merge, sides) {
  if (sides.every(({ by }) => by === "clusters")) return { by: "clusters", selector: "", clusters: merge.names(sides.map((side) => side.clusters)) };
  /** @param {TargetsForm} side */
  const text = ({ by, selector, clusters }) =>
    ({ selector: `the selector ${quoted(selector.trim())}`, clusters: `the names ${quoted(list(clusters).join(", "))}` })[by] ?? "where it is required";
  const { by, selector, clusters } = sides[merge.side("Target clusters", sides.map(text))];
  return { by, selector, clusters };
}

/**
 * Variables and secrets share their names.
 * @param {Merge} merge
 * @param {Values[]} sides
 */
function mergedVariables(merge, sides) {
  /** @type {(side: Values) => {name?: string, text: string, variable?: VariableForm, secret?: SecretForm}[]} */
  const rowsOf = ({ variables, secrets }) => [
    ...variables.map((variable) => ({ name: variable.name, text: `"${variable.value ?? ""}"`, variable })),
    ...secrets.map((secret) => {
      const text = [`the secret ${secret.source ?? ""}`, secret.file && "as a file", secret.path && `at ${secret.path}`].filter(Boolean).join(" ");
      return { name: secret.name, text, secret };
    }),
  ];
  const rows = merge.rows(
    sides.map(rowsOf),
    ({ name = "" }) => `Variable ${name}`,
    ({ text }) => text,
  );
  return { variables: rows.flatMap((row) => row.variable ?? []), secrets: rows.flatMap((row) => row.secret ?? []) };
}

/**
 * The values of a form once it continues from somebody else's change, except for its version and image.
 * @param {Merge} merge
 * @param {Values[]} sides
 * @returns {Values}
 */
export function mergedValues(merge, sides) {
  const parameters = sides.map((side) => side.parameters);
  const labels = Object.fromEntries(parameters.flatMap(Object.keys).map((key) => [key, `Parameter ${key}`]));
  const filled = Object.entries(merge.fields(parameters, labels)).filter(([, value]) => value !== undefined);
  return {
    ...sides[1],
    ...merge.fields(sides, { profile: "Profile", network: "Network", cpu: "CPU in millicores", memory: "Memory in MiB", chartValues: "Values in YAML" }),
    ...mergedTargets(merge, sides),
    ...mergedVariables(merge, sides),
    parameters: Object.assign(Object.create(null), Object.fromEntries(filled)),
    chartSet: merge.rows(
      sides.map((side) => side.chartSet),
      ({ path = "" }) => `Single value ${path}`,
      ({ text }) => quoted(text),
    ),
    ports: merge.rows(
      sides.map((side) => side.ports),
      ({ name, number }) => `Port ${name || `tcp-${number}`}`,
      ({ number }) => quoted(number),
    ),
    volumes: merge.rows(
      sides.map((side) => side.volumes),
      ({ path = "" }) => `Volume at ${path}`,
      ({ name, host_path, read_only }) =>
        [name && `the name ${name}`, host_path && `the host path ${host_path}`, read_only ? "read only" : "writable"].filter(Boolean).join(", "),
    ),
  };
}

/** @param {Form} form */
export function profileOf({ entry, values }) {
  const { profiles = [], default_profile } = entry?.package.catalog ?? {};
  /** @param {string} [name] */
  const named = (name) => profiles.find((profile) => profile.name === name);
  return named(values.profile) ?? named(default_profile) ?? profiles.at(0);
}

/**
 * The key of a parameter's value: with its application if the name alone is ambiguous, or the deployment has it so.
 * @param {Form} form
 * @param {v1.Parameter} parameter
 */
export function keyOf(form, { name, application }) {
  const isShared = (profileOf(form)?.parameters ?? []).filter((other) => other.name === name).length > 1;
  return application && (isShared || `${application}:${name}` in form.values.parameters) ? `${application}:${name}` : name;
}

/** @param {TargetsForm} values */
export async function targetsOf({ by, selector, clusters }) {
  if (by === "required") return { required: true };
  if (by === "selector") return selector.trim() ? { selector: await parseSelector(selector, true) } : null;
  return list(clusters).length ? { clusters: list(clusters) } : null;
}

/**
 * The parameters of the chosen profile that have a value.
 * @param {Form} form
 */
function parametersOf(form) {
  /** @param {v1.Parameter} parameter */
  const one = (parameter) => {
    const [key, text] = [keyOf(form, parameter), form.values.parameters[keyOf(form, parameter)]];
    return text ? [{ key, text, secret: parameter.secret && { name: text.split("/")[0], key: text.split("/")[1] } }] : [];
  };
  return profileOf(form)?.parameters.flatMap(one) ?? [];
}

/**
 * The manifest of a new deployment. Its revision keeps it from replacing another one.
 * @param {Form} form
 * @param {v1.CatalogPackage} entry
 */
export async function manifestOf(form, entry) {
  const { values } = form;
  /** @param {WaveForm} own */
  const wave = async ({ clusters = "", soak }) => {
    const size = Number.parseInt(clusters, 10);
    return {
      ...(/^\d+%?$/.test(clusters.trim()) ? { [clusters.includes("%") ? "percent" : "count"]: size } : { selector: await parseSelector(clusters) }),
      soak: soak || null,
    };
  };
  const secrets = Object.entries(secretsOf(values)).map(([name, secret]) => [name, { secret }]);
  const { cpu, memory } = limitsOf(values, settingsOf(form));
  const override = { env: { ...variablesOf(values), ...Object.fromEntries(secrets) }, limits: { cpu: cpu && `${cpu}m`, memory: memory && `${memory}MiB` } };
  const spec = {
    package: entry.item.name,
    version: values.version,
    profile: profileOf(form)?.name,
    parameters: Object.fromEntries(parametersOf(form).map(({ key, text, secret }) => [key, secret ? { secret } : text])),
    overrides: { [entry.package.applications[0].name]: override },
    targets: await targetsOf(values),
    strategy: { waves: await Promise.all(values.waves.map(wave)), onFailure: values.onFailure === "pause" ? "pause" : null, rehearse: values.rehearse || null },
  };
  return yaml({ apiVersion: "muster/v1", kind: "Deployment", metadata: { name: values.name, revision: 0 }, spec });
}

/**
 * @param {Form} form
 * @param {number} [revision] One at which the deployment was as the form shows it.
 * @returns {Promise<import("../parts/plan.js").Change | null>}
 */
export async function changeOf(form, revision) {
  const { entry, existing, values } = form;
  const { name, reason } = values;
  const before = valuesOf({ entry, existing });
  // Stored targets may be empty, which in a new form means that it is incomplete.
  const keepsTargets = existing && isEqual([values.by, values.selector, values.clusters], [before.by, before.selector, before.clusters]);
  const targets = keepsTargets ? undefined : await targetsOf(values);
  if (targets === null || !(entry || values.image)) return null;
  if (entry && !existing) {
    const text = await manifestOf(form, entry);
    return { calls: [step("Apply/ApplyManifests", { tenant: app.tenant, reason, files: [{ name: "form", text }] })], command: applying(text, reason) };
  }
  const [parameters, variables, earlier] = [parametersOf(form), variablesOf(values), variablesOf(before)];
  const [secrets, earlierSecrets] = [secretsOf(values), secretsOf(before)];
  const newSecrets = Object.entries(secrets).filter(([key, secret]) => !isEqual(earlierSecrets[key], secret));
  const settings = settingsChange(values, before);
  // Ports and volumes belong to the package, which the node generates anew from the same image.
  const image = values.image || (settings.fields.settings && onlyApplication(entry)?.artifacts.main) || "";
  const chart = chartChange(values, before, !image);
  const keepsVersion = !image && Boolean(chart.settings) && hasSettings(form);
  if (!values.image && (image || keepsVersion) && values.version !== existing?.spec.version) {
    throw invalid("a version has its own ports, volumes and values", "apply the other version first, and change them afterwards");
  }
  const changed = parameters.filter(({ key, text }) => before.parameters[key] !== text);
  const env = Object.fromEntries(Object.entries(variables).filter(([key, value]) => earlier[key] !== value));
  /** @param {string} key */
  const isShown = (key) => profileOf(form)?.parameters.some((parameter) => keyOf(form, parameter) === key);
  const isAnother = existing && (values.version !== existing.spec.version || values.profile !== before.profile);
  /** @param {string} key */
  const isDeclared = (key) => profileOf(form)?.parameters.some((parameter) => parameter.name === key.split(":").at(-1));
  const dropped = Object.keys(before.parameters).filter((key) =>
    isShown(key) ? before.parameters[key] && !values.parameters[key] : isAnother && !isDeclared(key),
  );
  const unset = [
    ...dropped.map((key) => `param.${key}`),
    ...Object.keys({ ...earlier, ...earlierSecrets })
      .filter((key) => !Object.hasOwn(variables, key) && !Object.hasOwn(secrets, key))
      .map((key) => `env.${key}`),
    ...settings.unset,
    ...chart.unset,
  ];
  const chosen = profileOf(form)?.name;
  const profile = chosen !== before.profile && (isAnother || before.profile) ? chosen : undefined;
  const source = image || (keepsVersion ? "--keep-version" : `${entry?.item.name}@${values.version}`);
  const application = chart.settings && !onlyApplication(entry) ? chartOf(form)?.name : undefined;
  const canary = await canaryOf(values.canary);
  /** @type {RequestOf<"Deployments/Deploy">} */
  const request = {
    tenant: app.tenant,
    name,
    image: image || undefined,
    package: image || keepsVersion ? undefined : source,
    keep_version: keepsVersion || undefined,
    app: application,
    profile,
    targets,
    canary,
    env: { ...env, ...Object.fromEntries(newSecrets.map(([key, secret_ref]) => [key, { secret_ref }])) },
    ...settings.fields,
    settings: chart.settings ? { ...settings.fields.settings, ...chart.settings } : settings.fields.settings,
    unset,
    at_revision: revision,
    reason,
    parameters: Object.fromEntries(changed.map(({ key, text, secret }) => [key, secret ? { secret_ref: secret } : text])),
  };
  const flags = [
    name && `--name=${name}`,
    profile && `--profile=${profile}`,
    targets?.selector && `--selector=${selectorText(targets.selector)}`,
    targets?.required && "--where-required",
    ...(targets?.clusters ?? []).map((cluster) => `--cluster=${cluster}`),
    ...changed.map(({ key, text, secret }) => `--param${secret ? "-secret" : ""}=${key}=${text}`),
    ...pairs(env).map((pair) => `--env=${pair}`),
    ...newSecrets.map(([key, own]) => `--${own.file ? "secret-file" : "env-secret"}=${key}=${own.name}/${own.key}${own.path ? `:${own.path}` : ""}`),
    ...settings.flags,
    application && `--app=${application}`,
    ...chart.flags,
    ...unset.map((key) => `--unset=${key}`),
    canaryFlag(canary),
    reason && `--reason=${reason}`,
  ];
  return { calls: [step("Deployments/Deploy", request)], command: muster("deploy", source, ...flags) };
}
