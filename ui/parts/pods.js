// The pods of a chart. Only its agent knows them, so this part polls.

import { call, details } from "../api.js";
import { app, asked, here, link } from "../app.js";
import { h } from "../dom.js";
import { clock, muster } from "../text.js";
import { action, command, pill, problem, table } from "./basics.js";

/** @import * as v1 from "../v1.js" */
/** @import {Failure} from "../api.js" */
/** @import {Column} from "./basics.js" */

const POLL_MS = 10_000;

/** @param {v1.Job} job */
export const isChart = (job) => job.workload.driver?.toLowerCase() === "helm";

/** The container that the address names. */
export const askedPod = () => (asked("pod") ? { pod: asked("pod"), container: asked("container"), previous: asked("run") === "previous" } : undefined);

/** @param {v1.Pod} pod */
function healthOf({ state, ready, containers }) {
  if (state === "Running") return ready === containers.length ? "healthy" : "updating";
  if (["Completed", "Terminating"].includes(state)) return "idle";
  return /Pending|Creating|Initializing|Running/.test(state) ? "updating" : "failing";
}

export class Pods {
  /** @type {v1.Pod[] | null} */
  #found = null;
  /** @type {Failure | null} */
  #error = null;
  #hasBegun = false;
  #left = app.leaving.signal;

  /** @param {v1.Job} job */
  async #poll(job) {
    this.#hasBegun = true;
    while (!this.#left.aborted) {
      try {
        if (!document.hidden) [this.#found, this.#error] = [(await call("Logs/ListPods", { job: job.key })).pods, null];
      } catch (error) {
        [this.#found, this.#error] = [null, details(error)];
      }
      app.draw();
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  /**
   * @param {v1.Job} job
   * @param {string} name
   */
  view(job, name) {
    if (!this.#hasBegun) this.#poll(job);
    if (this.#error) return h("div.pad", null, problem(this.#error));
    if (!this.#found?.length) return h("p.pad.note", null, this.#found ? "The release has no pods." : "Asking the site…");
    /** @param {v1.Pod} pod */
    const actions = (pod) => [
      h("a.button.small", { href: here({ pod: pod.name, container: null, run: null }) }, "Log"),
      " ",
      action("Terminal", "Exec/Run", link(`terminal/${name}`, { pod: pod.name }), { class: "small" }),
    ];
    /** @type {Column<v1.Pod>[]} */
    const columns = [
      ["Name", (pod) => pod.name],
      ["State", (pod) => pill(healthOf(pod), pod.state)],
      ["Ready", (pod) => `${pod.ready} of ${pod.containers.length}`],
      ["Restarts", (pod) => String(pod.restarts)],
      ["Created", (pod) => pod.created_at && clock(pod.created_at)],
      ["Actions", actions, "right"],
    ];
    const forward = muster("port-forward", name, `--pod=${asked("pod") || this.#found[0].name}`, "8080");
    return [
      table(columns, this.#found, (pod) => pod.name),
      h("div.pad", null, h("p.note", null, "To reach a port of a pod from your machine:"), command(forward)),
    ];
  }

  /** The links to the other logs of the pod that the address names. */
  choices() {
    const pod = this.#found?.find((own) => own.name === asked("pod"));
    const containers = pod ? [...pod.containers, ...pod.init_containers] : [];
    /** @type {(label: string, changes: Record<string, string | null>) => import("../dom.js").Child} */
    const choice = (label, changes) => [h("a.button.small", { href: here(changes) }, label), " "];
    const isPrevious = asked("run") === "previous";
    return h(
      "div.pad",
      null,
      containers.length > 1 && containers.map((container) => choice(container, { container })),
      isPrevious ? choice("Present run", { run: null }) : Boolean(pod?.restarts) && choice("Run before the last restart", { run: "previous" }),
      choice("Helm's output", { pod: null, container: null, run: null }),
    );
  }
}
