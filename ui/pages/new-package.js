// Creates a package in a form: applications, profiles and parameters.

import { all, call } from "../api.js";
import { app, definePage, link } from "../app.js";
import { h } from "../dom.js";
import { finishDraft } from "../drafts.js";
import { head } from "../parts/basics.js";
import { choicesOf, editor, field, section, tick } from "../parts/fields.js";
import { imageName, tagOf } from "../parts/image.js";
import { propose, step } from "../parts/plan.js";
import { obstacle } from "../rights.js";
import { applying, invalid, unique, yaml } from "../text.js";

/** @typedef {{name: string, driver: string, image: string, replicas: string}} ApplicationForm */
/** @typedef {{name?: string, type: string, description?: string, default?: string, mandatory?: boolean, secret?: boolean}} ParameterForm */
/** @typedef {{application: string, name?: string, value?: string}} SettingForm */
/** @typedef {{name?: string, description?: string, settings: SettingForm[], parameters: ParameterForm[]}} ProfileForm */
/** @typedef {{name: string, version: string, title?: string, description?: string, applications: ApplicationForm[], profiles: ProfileForm[]}} PackageForm */

const DRIVERS = { container: "Container", helm: "Helm chart", exec: "Program", wasm: "WebAssembly" };

/** @param {PackageForm} values */
function manifestOf({ name, version, title, description, applications, profiles }) {
  /** @param {ApplicationForm} form */
  const application = (form) => ({
    name: form.name,
    version,
    driver: form.driver,
    image: form.image,
    numPartitions: /^\d{1,9}$/.test(form.replicas) ? Number(form.replicas) : form.replicas,
  });
  /** @param {ParameterForm} form */
  const parameter = (form) => ({
    name: form.name,
    type: form.type,
    description: form.description || null,
    default: form.default || null,
    mandatory: form.mandatory || null,
    secret: form.secret || null,
  });
  /** @param {ProfileForm} form */
  const profile = (form) => {
    if (form.settings.some((setting) => setting.value && !setting.name)) throw invalid("a setting has a value but no name", "name it, or remove its row");
    const stray = form.settings.find((setting) => setting.application && !applications.some((own) => own.name === setting.application));
    if (stray) throw invalid(`the setting ${stray.name} is for ${stray.application}, which is not among the applications`, "choose its application again");
    /** @param {ApplicationForm} target */
    const overrides = (target) => {
      const settings = form.settings.filter((setting) => setting.name && [target.name, ""].includes(setting.application));
      // A chart's values are typed as Helm's --set types them.
      /** @param {string} text */
      const typed = (text) => (target.driver === "helm" && /^(true|false|0|-?[1-9]\d{0,14})$/.test(text) ? JSON.parse(text) : text);
      return [
        target.name,
        {
          [target.driver === "helm" ? "set" : "env"]: unique(
            "setting",
            settings.map((setting) => [setting.name ?? "", typed(setting.value ?? "")]),
          ),
        },
      ];
    };
    return {
      name: form.name,
      description: form.description || null,
      overrides: Object.fromEntries(applications.map(overrides)),
      parameters: form.parameters.map(parameter),
    };
  };
  const spec = {
    version,
    displayName: title || null,
    description: description || null,
    applications: applications.map(application),
    profiles: profiles.map(profile),
  };
  return yaml({ apiVersion: "muster/v1", kind: "Package", metadata: { name, revision: 0 }, spec });
}

export function newPackage() {
  const application = () => ({ name: "", driver: "container", image: "", replicas: "1" });
  /** @type {PackageForm} */
  const values = { name: "", version: "1.0", applications: [application()], profiles: [] };
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    propose({
      title: `Create ${values.name}@${values.version}`,
      label: "Create",
      method: "Packages/Apply",
      applied: () => finishDraft(page),
      next: link(`catalog/${values.name}@${values.version}`),
      change() {
        const text = manifestOf(values);
        return { calls: [step("Apply/ApplyManifests", { tenant: app.tenant, files: [{ name: "form", text }] })], command: applying(text) };
      },
    });
  };
  /** @param {ParameterForm} parameter */
  const parameterFields = (parameter) => [
    field("Parameter", parameter, "name", { required: true }),
    field("Type", parameter, "type", { choices: choicesOf(["string", "number", "boolean"]) }),
    field("Default", parameter, "default", { exact: true }),
    field("Help", parameter, "description"),
    tick("Required", parameter, "mandatory"),
    tick("Secret", parameter, "secret"),
  ];
  /** @param {SettingForm} setting */
  const settingFields = (setting) => [
    field("For", setting, "application", {
      choices: {
        "": "All applications",
        ...choicesOf(
          values.applications
            .map((application) => application.name)
            .concat(setting.application)
            .filter(Boolean),
        ),
      },
    }),
    field("Variable or value path", setting, "name"),
    field("Value", setting, "value", { exact: true }),
  ];
  /** @param {ProfileForm} profile */
  const below = (profile) => [
    editor("setting", profile.settings, settingFields, { make: () => ({ application: "" }) }),
    editor("parameter", profile.parameters, parameterFields, { make: () => ({ type: "string" }) }),
  ];
  const page = definePage({
    crumbs: [["Catalog", "catalog"], ["Create a package"]],
    async load() {
      const [{ names }, images] = await Promise.all([call("Images/ListPushed", { tenant: app.tenant }), all("Images/List", "images", { tenant: app.tenant })]);
      const ofApplications = images.filter((image) => image.containers || ["exec", "wasm"].includes(image.application?.driver ?? ""));
      const choices = [...names.map((name) => [name, ""]), ...ofApplications.map((image) => [image.digest, imageName(image)])];
      return /** @type {Record<string, string>} */ (Object.fromEntries(choices.slice(0, 200)));
    },
    view: (images) => [
      head("Create a package", { text: "A stored version never changes. A manifest has more fields than this form." }),
      h(
        "form.narrow",
        { onsubmit },
        section(
          "Package",
          "Its name and its version.",
          field("Name", values, "name", { required: true }),
          field("Version", values, "version", { required: true }),
          field("Display name", values, "title"),
          field("Description", values, "description", { lines: true }),
        ),
        section(
          "Applications",
          "Each runs on every cluster of a deployment.",
          editor(
            "application",
            values.applications,
            (application) => [
              field("Application", application, "name", { required: true }),
              field("Kind", application, "driver", { choices: DRIVERS }),
              field("Image", application, "image", {
                required: true,
                placeholder: "web:1.0",
                suggestions: Object.keys(images),
                titles: images,
                note: tagOf(application.image),
              }),
              field("Replicas", application, "replicas", { inputmode: "numeric" }),
            ],
            { make: application, boxed: true },
          ),
        ),
        section(
          "Profiles",
          "Named settings, and the values that an operator fills in. The first is the default.",
          editor("profile", values.profiles, (profile) => [field("Profile", profile, "name", { required: true }), field("Purpose", profile, "description")], {
            make: () => ({ settings: [], parameters: [] }),
            boxed: true,
            below,
          }),
        ),
        h("div.row", null, h("button.button.primary.end", { type: "submit", disabled: Boolean(obstacle("Packages/Apply")) }, "Review…")),
      ),
    ],
  });
  return page;
}
