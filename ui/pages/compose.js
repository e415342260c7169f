// Deploys a Compose project: its files and variables beside its plan.

import { call, hex } from "../api.js";
import { app, asked, definePage, link, resource, toast } from "../app.js";
import { h } from "../dom.js";
import { finishDraft } from "../drafts.js";
import { action, afterLoading, empty, head, mark, segments } from "../parts/basics.js";
import { editor, field, picker, section, tick } from "../parts/fields.js";
import { outcomesOf, Plan, step } from "../parts/plan.js";
import { reportsOf } from "../parts/report.js";
import { parseSelector, selectorText } from "../parts/selector.js";
import { variableFields, variablesOf } from "../parts/variables.js";
import { count, invalid, list, muster, pairs, unique } from "../text.js";
import { filesEditor, Upload } from "./compose-files.js";
import { canaryFields, canaryFlag, canaryOf } from "./deploy-canary.js";
import { targetsOf } from "./deploy-request.js";

/** @import * as v1 from "../v1.js" */
/** @import {VariableForm} from "../parts/variables.js" */
/** @import {TargetsForm} from "./deploy-request.js" */

/** @typedef {Record<"name" | "files" | "profiles" | "ship" | "volume" | "hostSelector" | "unset" | "canary" | "reason", string>} TextFields */
/** @typedef {{name?: string, secret?: string, key?: string}} SiteSecretForm */
/** @typedef {TextFields & TargetsForm & {variables: VariableForm[], secrets: SiteSecretForm[], pull: boolean}} Values */

/** A request has 5 MiB, and two digits for each byte. */
const ARCHIVE_BYTES_MAX = 2_500_000;

/**
 * Only commas separate paths, because a path may have spaces.
 * @param {string} text
 */
const pathsOf = (text) =>
  text
    .split(",")
    .map((path) => path.trim())
    .filter(Boolean);

/**
 * The variables of the form, as `--var` and `--var-secret` give them.
 * @param {Values} values
 * @returns {Record<string, v1.Value>}
 */
function givenValues(values) {
  const filled = values.secrets.filter(({ name, secret, key }) => name || secret || key);
  const secrets = filled.map(({ name, secret, key }) => {
    if (!name || !secret || !key) throw invalid("a variable from a secret is incomplete", "give its name, its secret and its key, or remove its row");
    return /** @type {[string, v1.Value]} */ ([name, { secret_ref: { name: secret, key, file: false, path: "" } }]);
  });
  return unique("variable", [...Object.entries(variablesOf(values)), ...secrets]);
}

/**
 * The name and key of a value's secret, as `--var-secret` takes them.
 * @param {v1.Value} value
 */
const secretOf = (value) => typeof value === "object" && value.secret_ref && `${value.secret_ref.name}/${value.secret_ref.key}`;

class ProjectPlan extends Plan {
  upload = new Upload();

  /**
   * @override
   * @param {number} [delay]
   */
  async renew(delay) {
    await super.renew(delay);
    const read = reportsOf(this.answers ?? []).flatMap((report) => report.files);
    for (const { path, role } of read) if (role !== "secret" && !this.upload.kept?.hidden_files.includes(path)) this.upload.editor.paths.add(path);
    const needed = this.error?.metadata?.needed;
    if (!needed) return;
    const error = this.error;
    this.error = null;
    if (await this.upload.send(JSON.parse(needed))) await this.renew(0);
    else this.error = error;
    app.draw();
  }
}

/**
 * @param {Upload} upload
 * @param {Values} values
 * @returns {Promise<import("../parts/plan.js").Change | null>}
 */
async function changeOf(upload, values) {
  const { archive } = upload;
  if (upload.isEmpty || (archive && archive.size > ARCHIVE_BYTES_MAX)) return null;
  const { name, reason, pull } = values;
  const [compose_files, ship, volume] = [values.files, values.ship, values.volume].map(pathsOf);
  const profiles = list(values.profiles);
  const [targets, host_selector] = [(await targetsOf(values)) ?? undefined, await parseSelector(values.hostSelector)];
  const [given, unset] = [givenValues(values), list(values.unset).map((variable) => `var.${variable}`)];
  const canary = await canaryOf(values.canary);
  const compose = {
    ...upload.fields(),
    compose_files,
    profiles,
    ship,
    volume,
    host_selector,
    pull,
    with_diff: true,
    variables: variablesOf(values),
    values: given,
  };
  // Plain values may be passwords.
  const ofSites = Object.entries(given).map(([variable, value]) =>
    typeof value === "string"
      ? /^[\w.-]*\$\{(cluster|host)\.[\w./-]+\}$/.test(value) && `--var=${variable}=${value}`
      : `--var-secret=${variable}=${secretOf(value)}`,
  );
  // Not as the body: the variables would then be in the address, which proxies log.
  const data = archive && hex(new Uint8Array(await archive.arrayBuffer()));
  const only =
    !archive &&
    upload.files.size <= 1 &&
    [...upload.files.keys(), ...Object.keys(upload.kept?.files ?? {}), "compose.yaml"].find((path) => /\.ya?ml$/i.test(path));
  const words = [
    compose_files.length ? "" : only || ".",
    ...Object.entries({ file: compose_files, profile: profiles, ship, volume, unset, cluster: targets?.clusters ?? [] }).flatMap(([flag, all]) =>
      all.map((word) => `--${flag}=${word}`),
    ),
    name && `--name=${name}`,
    targets?.selector && `--selector=${selectorText(targets.selector)}`,
    pairs(host_selector).length > 0 && `--host-selector=${pairs(host_selector).join(",")}`,
    ...ofSites,
    pull && "--pull",
    canaryFlag(canary),
    reason && `--reason=${reason}`,
  ];
  const request = { tenant: app.tenant, name, targets, canary, reason, unset, compose, data };
  return { calls: [step("Deployments/Deploy", request)], command: muster("deploy", ...words) };
}

/**
 * The meaning of each relative path, with a button for the other one, the values for each site, and the secrets.
 * @param {v1.ApplyResponse} answer
 * @param {(path: v1.PathOutcome) => void} change
 * @param {(variable: string) => void} remove
 */
function choices({ paths, secret_variables: secrets, site_values }, change, remove) {
  const ofSites = Object.entries(site_values).map(([variable, value]) =>
    h(
      "li",
      { key: `$${variable}` },
      mark("ok"),
      h(
        "div.row",
        null,
        h("span", null, h("b", null, variable), typeof value === "string" ? ` is ${value}` : ` comes from the secret ${secretOf(value)}`),
        h("button.button.small.end", { type: "button", "aria-label": `Remove: ${variable}`, onclick: () => remove(variable) }, "Remove"),
      ),
    ),
  );
  /** @param {v1.PathOutcome} own */
  const line = (own) => {
    const [label, meaning] = own.shipped ? ["Make it a volume", "shipped with the package"] : ["Ship it", `the volume ${own.volume}`];
    return h(
      "li",
      { key: own.path },
      mark(own.changed ? "warn" : "ok"),
      h(
        "div.row",
        null,
        h("span", null, h("b", null, own.path.startsWith("..") || own.path === "." ? own.path : `./${own.path}`), ` is ${own.changed ? "now " : ""}${meaning}`),
        h("button.button.small.end", { type: "button", "aria-label": `${label}: ${own.path}`, onclick: () => change(own) }, label),
      ),
    );
  };
  const hidden =
    secrets.length > 0 &&
    h("li", null, mark("ok"), h("div", null, h("b", null, `${count(secrets.length, "value")} in a secret`), h("p.note", null, secrets.join(", "))));
  return (
    (paths.length > 0 || ofSites.length > 0 || hidden) &&
    h("ul.pad.checks", { key: "paths", "aria-label": "Paths and secrets" }, paths.map(line), ofSites, hidden)
  );
}

/**
 * @param {Values} values
 * @param {ProjectPlan} plan
 * @param {string[]} clusters
 */
function fields(values, plan, clusters) {
  /** @param {Event} event */
  const choose = async (event) => {
    event.stopPropagation();
    plan.discard();
    plan.upload = await Upload.of([.../** @type {FileList} */ (/** @type {HTMLInputElement} */ (event.target).files)], plan.upload);
    plan.renew(0);
  };
  const { kept } = plan.upload;
  const staying = kept && [
    ...[...kept.hidden_files, ...kept.shipped_paths].filter((path) => !plan.upload.texts[path] && !plan.upload.files.has(path)),
    ...kept.variables.map((variable) => `$${variable}`),
  ];
  const chosen = plan.upload.archive?.name ?? (plan.upload.files.size > 0 && count(plan.upload.files.size, "file"));
  /** @param {string} by */
  const chooseTargets = (by) => {
    values.by = by;
    plan.renew(0);
  };
  return [
    section(
      "Project",
      kept
        ? "Edit the file. A chosen file replaces the one of its name, and a folder replaces all."
        : "Paste a Compose file, or choose files. Choose the folder if services mount files from it.",
      picker("Files or an archive", choose, { multiple: true }),
      picker("Or a folder", choose, { webkitdirectory: true }),
      chosen && h("p.note.wide", null, `Chosen: ${chosen}`),
      (plan.upload.archive?.size ?? 0) > ARCHIVE_BYTES_MAX &&
        h("p.fail.wide", { role: "alert" }, "The archive has more than 2.5 MB. Choose its folder instead."),
      !plan.upload.archive && filesEditor(plan.upload, plan.error?.errors ?? []),
      Boolean(staying?.length) && h("p.note.wide", null, `These stay as they are: ${staying?.join(", ")}`),
      field("Name", values, "name", { placeholder: "That of the project", disabled: Boolean(kept) }),
      field("Profiles", values, "profiles"),
      field("Compose files", values, "files", { wide: true, placeholder: "compose.yaml, compose.override.yaml", note: "Later files win." }),
      tick("Update images whose tags have moved", values, "pull"),
    ),
    section(
      "Variables",
      `They win over .env. Passwords become secrets. With \${cluster.labels.KEY} or a secret, each site gets its own value, and the deployment keeps that choice.`,
      variableFields(values.variables),
      editor("value from a secret", values.secrets, (own) => [
        field("Secret variable", own, "name"),
        field("Secret", own, "secret", { placeholder: `shop-\${cluster.name}` }),
        field("Key", own, "key"),
      ]),
      field("Kept variables to remove", values, "unset"),
    ),
    section(
      "Relative paths",
      "A deployment keeps these choices.",
      field("Paths to ship", values, "ship", { placeholder: "./config" }),
      field("Paths that are volumes", values, "volume", { placeholder: "./data" }),
    ),
    section(
      "Clusters",
      "An existing deployment keeps its own.",
      h("div.wide", null, segments({ selector: "By label", clusters: "By name" }, values.by, chooseTargets)),
      values.by === "selector"
        ? field("With all these labels", values, "selector", { placeholder: "kind=shop, region=north" })
        : field("Cluster names", values, "clusters", { lines: true, placeholder: "north, south", suggestions: clusters }),
      field("On a host with these labels", values, "hostSelector", { placeholder: "camera=yes" }),
    ),
    kept && canaryFields(values, clusters),
    section("History", "Shown with this generation.", field("Reason", values, "reason", { wide: true })),
  ];
}

/** @param {v1.ComposeFiles} kept */
const elsewhere = ({ source }) =>
  h(
    "section.card",
    null,
    empty("Its Compose file is in Git.", "Commit your change there.", h("a.button", { href: link(`gitsources/${source}`) }, `Open the source ${source}`)),
  );

/** @param {string} [deployment] The one to edit. */
export function compose(deployment) {
  const texts = { files: "", profiles: "", ship: "", volume: "", hostSelector: "", unset: "", canary: "", reason: "", selector: "", clusters: "" };
  /** @type {Values} */
  const values = { ...texts, name: deployment ?? asked("name"), by: "selector", variables: [], secrets: [], pull: false };
  /** @type {ProjectPlan} */
  const plan = new ProjectPlan(() => changeOf(plan.upload, values));
  const planned = () => plan.answers?.flatMap(outcomesOf).at(-1)?.resource.slice(resource("").length);

  const edited = values.name;
  /** @type {v1.ComposeFiles | undefined} */
  let kept;

  /** It runs once, so that no new revision overwrites the user's edits. */
  async function openFiles() {
    kept = await call("Deployments/GetComposeFiles", { resource: resource(`deployments/${deployment}`) });
    if (kept.origin !== "kept") return;
    plan.upload = Upload.editing(kept);
    Object.assign(values, { files: kept.compose_files.join(", "), profiles: kept.profiles.join(", ") });
    plan.renew(0);
  }

  /** The name of an existing deployment that the user has not set out to change. */
  function replaced() {
    const own = plan.answers?.flatMap(outcomesOf).at(-1);
    const isNew = own?.changes.some((change) => /^(spec\.)?package$/.test(change.field) && change.before === undefined);
    const name = own?.resource.split("/").at(-1);
    return own?.changed && !isNew && name !== edited && name;
  }

  /** @param {v1.PathOutcome} path */
  function changeChoice({ path, shipped }) {
    /** @param {string} text */
    const others = (text) => pathsOf(text).filter((word) => word.replace(/^\.\/|\/$/g, "") !== path);
    values.ship = [...others(values.ship), ...(shipped ? [] : [path])].join(", ");
    values.volume = [...others(values.volume), ...(shipped ? [path] : [])].join(", ");
    plan.renew(0);
  }

  /** @param {string} variable */
  function removeValue(variable) {
    values.variables = values.variables.filter((own) => own.name !== variable);
    values.secrets = values.secrets.filter((own) => own.name !== variable);
    values.unset = [...new Set([...list(values.unset), variable])].join(", ");
    plan.renew(0);
  }

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    const [applied, left] = [planned(), app.leaving.signal];
    if (!(await plan.apply())) return;
    finishDraft(page);
    toast("Applied.");
    if (!left.aborted) location.assign(link(applied ?? "deployments"));
  }

  const page = definePage({
    crumbs: deployment ? [["Deployments", "deployments"], [deployment, `deployments/${deployment}`], ["Edit"]] : [["Catalog", "catalog"], ["Deploy"]],
    async load() {
      if (deployment && !kept) await openFiles();
      return (await call("Fleet/List", { tenant: app.tenant, kind: "clusters" })).rows.map((row) => row.name);
    },
    view(clusters) {
      const other = deployment
        ? action("Edit the settings", "Deployments/Deploy", link(`edit/${deployment}`))
        : action("Deploy an image", "Deployments/Deploy", link("deploy"));
      const top = head(deployment ? `Edit ${deployment}` : "Deploy a Compose file", { actions: other });
      if (kept?.origin === "git") return [top, elsewhere(kept)];
      const answer = plan.answers?.[0];
      const status = answer ? "Nothing is applied yet." : plan.error ? "Correct the project or the form." : "Waiting for a Compose file.";
      return [
        top,
        kept?.is_outdated &&
          h("p.alert", null, mark("warn"), "An image was replaced since this file was deployed. Put that image into the file, or the earlier one returns."),
        kept &&
          kept.origin !== "kept" &&
          h("p.alert", null, mark("warn"), `muster does not have the files of ${deployment}. Choose its folder once, and muster keeps them.`),
        h(
          "form.split.form",
          // A plan may ask the registries of all images, so it waits for a longer pause than others.
          { onsubmit, oninput: () => plan.renew(1_000), novalidate: true },
          h("div", null, fields(values, plan, clusters)),
          h(
            "section.card.plan",
            null,
            h("header", null, h("h2", null, "Plan"), h("span.end.note", null, status)),
            replaced() && h("div.pad", null, h("p.alert", null, mark("warn"), `The deployment ${replaced()} exists. This replaces its services.`)),
            answer && "paths" in answer && choices(answer, changeChoice, removeValue),
            plan.view(),
            kept?.id &&
              plan.error?.reason === "CONFLICT" &&
              h("div.pad", null, action("Discard my edits and open the new files", "Deployments/GetComposeFiles", afterLoading(openFiles))),
            plan.footer({ label: "Deploy", method: "Deployments/Deploy", name: planned()?.split("/").at(-1) ?? app.tenant, destroys: Boolean(replaced()) }),
          ),
        ),
      ];
    },
  });
  return page;
}
