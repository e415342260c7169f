// Events, and the sections that the pages of deployments, clusters and hosts share.

import { call } from "../api.js";
import { app, asked, here, resource } from "../app.js";
import { h } from "../dom.js";
import { clock } from "../text.js";
import { card, diff, empty } from "./basics.js";
import { listView, loadList } from "./list.js";
import { Log } from "./log.js";
import { authorLink, resourceLink } from "./names.js";

/** @import * as v1 from "../v1.js" */
/** @import {RequestOf} from "../api.js" */
/** @import {Child} from "../dom.js" */
/** @import {List} from "./list.js" */

/**
 * @param {v1.Event[]} events
 * @param {boolean} [isShort]
 */
export function feed(events, isShort) {
  /** @param {v1.Event} event */
  const entry = (event) => {
    const by = /^(operator|person|source):/.test(event.caller) && h("span.dim", null, " by ", authorLink(event.caller));
    return h(
      "li",
      { key: `${event.revision} ${event.resource}` },
      h("time", null, isShort ? clock(event.time).slice(-5) : clock(event.time)),
      h(
        "div",
        null,
        h("p", { class: isShort && "cut" }, resourceLink(event.resource), ` ${event.shown_event ?? event.event}`, by),
        !isShort && diff(event.changes, 6),
      ),
    );
  };
  return h("ol.feed", { class: !isShort && "dated", "data-steady": true }, events.map(entry));
}

/** @param {RequestOf<"Events/List">} scope */
export const loadEvents = (scope) => call("Events/List", { tenant: app.tenant, up_to_revision: asked("before") || 0, ...scope });

/**
 * @param {v1.ListEventsResponse} page
 * @param {Child} [beside]
 */
export const eventsView = ({ events, next_revision }, beside) =>
  card(
    "Events",
    beside,
    events.length ? feed(events) : empty(next_revision ? "No events in this part of the journal." : "No events."),
    (next_revision > 0 || asked("before")) &&
      h(
        "footer",
        null,
        h(
          "span.row.end",
          null,
          asked("before") && h("a.button.small", { key: "new", href: here({ before: null }) }, "Newest"),
          next_revision > 0 && h("a.button.small", { key: "old", href: here({ before: next_revision }) }, "Older"),
        ),
      ),
  );

/** @typedef {{events?: v1.ListEventsResponse, manifest?: v1.ManifestFile, list?: List}} SectionData */

/**
 * The tabs that show lists, logs, events or the manifest of one resource.
 * @param {"deployment" | "cluster" | "host"} kind
 * @param {string} name
 */
export function sections(kind, name) {
  /** @type {Partial<Record<typeof kind, string>>} */
  const scope = { [kind]: name };
  const log = new Log();
  return {
    log,
    /**
     * @param {string} tab
     * @returns {Promise<SectionData>}
     */
    async load(tab) {
      if (tab === "activity") return { events: await loadEvents(scope) };
      if (tab === "manifest") return { manifest: await call("Fleet/GetManifest", { resource: resource(`${kind}s/${name}`) }) };
      return ["clusters", "deployments", "hosts", "jobs", "volumes"].includes(tab) ? { list: await loadList(tab === "clusters" ? "targets" : tab, scope) } : {};
    },
    /**
     * @param {string} tab
     * @param {SectionData} data
     */
    view(tab, { events, manifest, list }) {
      log.show(tab === "logs" && scope);
      if (tab === "logs") return card("Logs", null, log.view());
      if (events) return eventsView(events);
      if (manifest) return card("Manifest", null, h("pre.log", { tabindex: 0 }, manifest.text));
      return list && listView(list, { none: empty(`This ${kind} has no ${tab}.`) });
    },
  };
}
