// The network, ports, volumes and limits in the form of a deployment.

import { choicesOf, editor, field, section, tick } from "../parts/fields.js";
import { isEqual } from "../parts/seen.js";
import { invalid, unique } from "../text.js";

/** @import * as v1 from "../v1.js" */
/** @import {Form} from "./deploy-request.js" */

/** @typedef {{name?: string, number?: string}} PortForm */
/** @typedef {{network: string, ports: PortForm[], volumes: Partial<v1.Volume>[], cpu: string, memory: string}} SettingsForm */

const MIB = 2 ** 20;

/**
 * The application of a package that has only one.
 * @param {v1.CatalogPackage | null} entry
 */
export const onlyApplication = (entry) => (entry?.package.applications.length === 1 ? entry.package.applications[0] : undefined);

/**
 * Whether the form can set ports and volumes. Those of a package that somebody wrote are fixed.
 * @param {Pick<Form, "entry" | "existing">} form
 */
export const hasSettings = ({ entry, existing }) =>
  !entry || Boolean(existing && onlyApplication(entry) && entry.package.meta.annotations["muster/generated"] && !existing.meta.annotations["muster/compose"]);

/**
 * @param {Pick<Form, "entry" | "existing">} form
 * @returns {SettingsForm}
 */
export function settingsOf(form) {
  const application = onlyApplication(form.entry);
  const own = hasSettings(form) ? application : undefined;
  const limits = application && form.existing?.spec.overrides[application.name]?.limits;
  const network = own?.process?.network;
  return {
    network: own && !network ? "host" : network?.disabled ? "none" : "private",
    ports: Object.entries(own?.ports ?? {})
      .filter(([name]) => !network?.publish?.[name]?.cluster_only)
      .sort(([one], [other]) => one.localeCompare(other))
      .map(([name, number]) => ({ name, number: number ? String(number) : "auto" })),
    volumes: (own?.process?.volumes ?? []).map((volume) => ({ ...volume })),
    cpu: limits ? String(limits.cpu_millis) : "",
    memory: limits ? String(limits.memory_bytes / MIB) : "",
  };
}

/** @param {Form} form */
export function settingsFields(form) {
  const { entry, values } = form;
  const application = onlyApplication(entry);
  /** @type {(own: number | undefined, unit: number) => object} */
  const limit = (own, unit) => ({ inputmode: "numeric", placeholder: !application ? "The image's" : own ? String(own / unit) : "No limit" });
  return [
    hasSettings(form) &&
      section(
        "Ports and volumes",
        "In a private network, the site reaches only these ports. Networks and volumes are for containers.",
        field("Network", values, "network", { choices: choicesOf(["private", "host", "none"]) }),
        editor("port", values.ports, (port) => [
          field("Port", port, "number", { placeholder: "8080 or auto" }),
          field("Port name", port, "name", { placeholder: /^\d+$/.test(port.number ?? "") ? `tcp-${port.number}` : "http" }),
        ]),
        editor("volume", values.volumes, (volume) => [
          field("Mounted at", volume, "path", { placeholder: "/data" }),
          field("Volume name", volume, "name"),
          field("Or a host path", volume, "host_path"),
          tick("Read only", volume, "read_only"),
        ]),
      ),
    (!entry || application) &&
      section(
        "Limits",
        "Of each replica.",
        field("CPU in millicores", values, "cpu", limit(application?.limits?.cpu_millis, 1)),
        field("Memory in MiB", values, "memory", limit(application?.limits?.memory_bytes, MIB)),
      ),
  ];
}

/**
 * The limits that differ from `before`, as digits; null for one that was removed.
 * @param {SettingsForm} values
 * @param {SettingsForm} before
 */
export function limitsOf(values, before) {
  /** @type {(key: "cpu" | "memory", remedy: string) => string | null | undefined} */
  const one = (key, remedy) => {
    const text = values[key].trim();
    if (text === before[key]) return undefined;
    if (!/^\d{0,9}$/.test(text)) throw invalid(`the limit ${text} is not a whole number of at most nine digits`, remedy);
    return text ? String(Number(text)) : null;
  };
  return { cpu: one("cpu", "write 500 for half a core"), memory: one("memory", "write 1024 for 1 GiB") };
}

/** @param {PortForm[]} ports */
function portsOf(ports) {
  /** @type {(port: PortForm) => [string, number]} */
  const entry = ({ name, number = "" }) => {
    const text = number.trim();
    if (text === "auto" && name) return [name, 0];
    if (/^[1-9]\d{0,4}$/.test(text) && Number(text) < 65_536) return [name || `tcp-${text}`, Number(text)];
    throw invalid(`the port ${text || name} is not valid`, "write a number from 1 to 65535, or auto with a name; ports are not mapped");
  };
  return unique("port", ports.filter(({ name, number }) => name || number).map(entry));
}

/** @param {Partial<v1.Volume>} volume */
function volumeFlag({ name, host_path, path, read_only, no_copy, sub_path }) {
  const options = [read_only && "ro", no_copy && "nocopy", sub_path && `subpath=${sub_path}`].filter(Boolean).join(",");
  return `--volume=${[name, host_path, path, options].filter(Boolean).join(":")}`;
}

/**
 * The parts of a request, and of its command, for the settings that differ from `before`. A list replaces the stored one.
 * @param {SettingsForm} values
 * @param {SettingsForm} before
 */
export function settingsChange(values, before) {
  const { cpu, memory } = limitsOf(values, before);
  const used = values.volumes.filter(({ path, name, host_path }) => path || name || host_path);
  const ports = isEqual(portsOf(values.ports), portsOf(before.ports)) ? undefined : portsOf(values.ports);
  const volumes = isEqual(used, before.volumes) ? undefined : used;
  const network = values.network === before.network ? undefined : values.network;
  const removed = { port: ports && !Object.keys(ports).length, volume: volumes?.length === 0, cpu: cpu === null, memory: memory === null };
  return {
    fields: {
      settings: network || ports || volumes ? { network, ports, volumes } : undefined,
      cpu_millis: cpu ?? undefined,
      memory_bytes: memory ? String(Number(memory) * MIB) : undefined,
    },
    unset: Object.entries(removed).flatMap(([name, isRemoved]) => (isRemoved ? [name] : [])),
    flags: [
      network && `--network=${network}`,
      ...Object.entries(ports ?? {}).map(([name, number]) => `--port=${name}=${number || "auto"}`),
      ...(volumes ?? []).map(volumeFlag),
      cpu && `--cpu=${cpu}m`,
      memory && `--memory=${memory}MiB`,
    ],
  };
}
