// Extras that a page shows once they have arrived. The page does not wait for them, and does not fail with them.

import { details } from "../api.js";
import { app } from "../app.js";

const RETRY_MS = 30_000;
const ENTRIES_MAX = 200;

/**
 * @template Value
 * @typedef {{version: string, loadedAt: number, value?: Value}} Entry `loadedAt` is infinite while it loads.
 */

/** @template Value */
export class Lazy {
  /** @type {Map<string, Entry<Value>>} */
  #entries = new Map();
  /** One call at a time leaves the browser's connections to the page. */
  #queue = Promise.resolve();

  /** @param {number} pause The least time between two loads of a value whose version keeps changing, in ms. */
  constructor(pause) {
    this.pause = pause;
  }

  /**
   * The value that arrived last. It is loaded again only for another version, or after a failure.
   * @param {string} key
   * @param {string} version
   * @param {() => Promise<Value>} load
   */
  get(key, version, load) {
    const known = this.#entries.get(key);
    const pause = known?.value === undefined ? RETRY_MS : known.version === version ? Infinity : this.pause;
    if (app.offlineSince || (known && Date.now() - known.loadedAt < pause)) return known?.value;
    const [entry, left] = [{ version, loadedAt: Infinity, value: known?.value }, app.leaving.signal];
    this.#entries.delete(key);
    this.#entries.set(key, entry);
    if (this.#entries.size > ENTRIES_MAX) this.#entries.delete([...this.#entries.keys()][0]);
    const run = async () => {
      if (left.aborted) this.#entries.delete(key);
      else entry.value = await load().catch((error) => void details(error));
    };
    const end = () => {
      entry.loadedAt = Date.now();
      app.draw();
    };
    this.#queue = this.#queue.then(run).catch(reportError).then(end);
    return entry.value;
  }
}
