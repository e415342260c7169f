// Keeps the tab's one stream open. A hidden tab closes it, and a silent one counts as broken.

import { call, details, now, session, stream } from "./api.js";
import { app, asked } from "./app.js";

/** @import {RequestOf} from "./api.js" */

/** The node sends a summary at least every 8 s. */
const SILENCE_MS = 15_000;
const RETRY_MS = 1_000;

let running = new AbortController();

/** Opens the stream anew, for the present tenant. */
export function connect() {
  running.abort();
  running = new AbortController();
  if (!document.hidden && session.exists() && app.caller) follow(running.signal);
}

/** @param {AbortSignal} ended */
async function follow(ended) {
  while (!ended.aborted && session.exists()) {
    try {
      await (app.tenant ? watch(ended) : call("Callers/Get"));
      if (!app.tenant) app.offlineSince = 0;
    } catch (error) {
      if (ended.aborted) return;
      app.offlineSince ||= now();
      if (["NOT_FOUND", "PERMISSION_DENIED"].includes(details(error).code)) return void dispatchEvent(new Event("denied"));
    }
    app.draw();
    await new Promise((resolve) => setTimeout(resolve, app.tenant ? RETRY_MS : 5 * RETRY_MS));
  }
}

/** @param {AbortSignal} ended */
async function watch(ended) {
  const silent = new AbortController();
  let timer = setTimeout(() => silent.abort(), SILENCE_MS);
  /** @type {RequestOf<"Fleet/Watch">} */
  const request = { tenant: app.tenant, group_by: asked("by") === "-" ? "" : asked("by") || undefined };
  let isFirst = true;
  try {
    await stream("Fleet/Watch", request, AbortSignal.any([ended, silent.signal]), (summary) => {
      clearTimeout(timer);
      timer = setTimeout(() => silent.abort(), SILENCE_MS);
      session.clockOffset = Date.parse(summary.time) - Date.now();
      const hasChanged = isFirst || summary.revision !== app.summary?.revision;
      [app.summary, app.offlineSince, isFirst] = [summary, 0, false];
      dispatchEvent(new CustomEvent("summary", { detail: hasChanged }));
    });
  } finally {
    clearTimeout(timer);
  }
}
