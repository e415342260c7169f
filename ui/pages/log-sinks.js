// The log sinks, and the form that creates one.

import { definePage } from "../app.js";
import { h } from "../dom.js";
import { action, empty, head, icon, labels } from "../parts/basics.js";
import { field, tick } from "../parts/fields.js";
import { listObjects } from "../parts/objects.js";
import { propose } from "../parts/plan.js";
import { parseSelector } from "../parts/selector.js";
import { invalid, list, pairs, unique } from "../text.js";
import { deleteButton } from "./registry.js";
import { creating, searchable } from "./tasks.js";

/** @import {Column} from "../parts/basics.js" */
/** @import {Objects} from "../parts/objects.js" */

/** A change of a log sink needs the role of this method. */
const METHOD = "Hosts/Apply";
const TYPES = { otlp: "OTLP", syslog: "Syslog" };
const STREAMS = { "": "As suits the address", host: "One for each host", job: "One for each job" };

/** @param {string} text A header on each line, as in HTTP. */
function headersOf(text) {
  /** @type {(line: string) => [string, string]} */
  const pair = (line) => {
    const [name, value] = line.split(/:(.*)/);
    if (value === undefined) throw invalid("a header has no colon", "write NAME: VALUE on each line");
    return [name.trim(), value.trim()];
  };
  return unique(
    "header",
    text
      .split(/[\r\n]+/)
      .filter((line) => line.trim())
      .map(pair),
  );
}

function add() {
  const values = { name: "", type: "otlp", address: "", credentials: "", ca: "", selector: "", deployments: "", metered: false };
  const otlp = { headers: "", secretHeaders: "", streams: "" };
  const isOtlp = () => values.type === "otlp";
  propose({
    title: "Create a log sink",
    label: "Create",
    method: METHOD,
    text: "The agents send the output of their jobs directly to this address.",
    fields: () => [
      h(
        "div.fields",
        null,
        field("Name", values, "name", { required: true }),
        field("Protocol", values, "type", { choices: TYPES }),
        field("Address", values, "address", {
          required: true,
          wide: true,
          placeholder: isOtlp() ? "https://logs.example.com/v1/logs" : "tls://logs.example.com:6514",
        }),
        isOtlp() && field("Secret with the login", values, "credentials", { wide: true, note: "With the keys username and password, or the key token." }),
        isOtlp() && [
          field("Headers", otlp, "headers", { wide: true, rows: 2, placeholder: "X-Scope-OrgID: shops", note: "One on each line. Viewers can read them." }),
          field("Secret headers", otlp, "secretHeaders", { placeholder: "X-Api-Key", note: "Their values are the keys of these names in the secret." }),
          field("Streams", otlp, "streams", { choices: STREAMS }),
        ],
        field("Hosts with all these labels", values, "selector", { placeholder: "all hosts" }),
        field("Deployments", values, "deployments", { lines: true, placeholder: "all deployments" }),
        field("Certificates to trust", values, "ca", { wide: true, rows: 2, note: "In PEM, if the hosts do not trust the server already." }),
      ),
      tick("Hosts on metered links send their logs too", values, "metered"),
    ],
    async change() {
      const [selector, deployments] = [await parseSelector(values.selector), list(values.deployments)];
      const [headers, secretHeaders] = isOtlp() ? [headersOf(otlp.headers), list(otlp.secretHeaders)] : [{}, []];
      const spec = {
        type: values.type,
        address: values.address.trim(),
        credentials: isOtlp() && values.credentials.trim(),
        headers: pairs(headers).length > 0 && headers,
        secretHeaders: secretHeaders.length > 0 && secretHeaders,
        streams: isOtlp() && otlp.streams,
        ca: values.ca.trim(),
        selector: pairs(selector).length > 0 && selector,
        deployments: deployments.length > 0 && deployments,
        metered: values.metered,
      };
      return values.name && spec.address ? creating("LogSink", values.name, Object.fromEntries(Object.entries(spec).filter(([, value]) => value))) : null;
    },
  });
}

/** @param {Objects["logsinks"]} row */
const hosts = ({ spec: { log_sink: own } }) => [
  pairs(own.selector).length ? labels(own.selector) : "all",
  h("p.note", null, own.metered ? "including metered ones" : "except metered ones"),
];

/** @param {Objects["logsinks"]["spec"]["log_sink"]} own */
function headerNames(own) {
  const names = [...Object.keys(own.headers ?? {}), ...(own.secret_headers ?? [])];
  return names.length > 0 && h("p.note", null, `Headers: ${names.join(", ")}`);
}

/** @type {Column<Objects["logsinks"]>[]} */
const COLUMNS = [
  ["Log sink", ({ meta }) => h("b", null, meta.name)],
  [
    "Receiver",
    ({ spec: { log_sink: own }, problem }) => [
      own.address,
      h("p.note", null, own.type && TYPES[own.type], own.credentials && `, secret ${own.credentials}`),
      headerNames(own),
      problem && h("p.note.fail", null, problem),
    ],
    "text",
  ],
  ["Hosts", hosts, "text roomy"],
  ["Deployments", ({ spec }) => spec.log_sink.deployments.join(", ") || "all", "text roomy"],
  ["Actions", ({ meta }) => deleteButton("log sink", "Objects/Delete", meta, { words: ["delete", "logsink", meta.name], needs: METHOD }), "right"],
];

export function logSinks() {
  const button = () => action([icon("plus"), "Create a log sink"], METHOD, add, { class: "primary" });
  return definePage({
    crumbs: [["Log sinks"]],
    load: () => listObjects("logsinks"),
    view: (rows) => [
      head("Log sinks", {
        text: "Servers to which hosts forward the logs of jobs. A host that cannot send reports a problem on the overview.",
        actions: button(),
      }),
      searchable(COLUMNS, rows, empty("No log sinks yet.", "Forward logs by OTLP or syslog. A host that was offline catches up when it returns.", button())),
    ],
  });
}
