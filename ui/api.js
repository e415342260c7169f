// Calls the public REST API with the browser's sign-in.

/** @import {Json} from "./dom.js" */

const STORED = "muster-sign-in";
const CALL_MS = 45_000;

/** An answer of the API that is no success. */
export class ApiError extends Error {
  /** @param {Json} error */
  constructor(error) {
    super(error.message);
    /** @type {Json} */
    this.details = error;
  }
}

export const session = {
  /** Called when the control node no longer accepts the sign-in. */
  onEnded: () => {},
  /** The node's clock minus the browser's, in ms. */
  clockOffset: 0,
  exists: () => localStorage.getItem(STORED) !== null,
};

export const now = () => Date.now() + session.clockOffset;

/** @param {Uint8Array} bytes */
export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

/** With this id a change takes effect once, however often it is sent. */
export const requestId = () => `${Math.round(now())}-${hex(crypto.getRandomValues(new Uint8Array(16)))}`;

/**
 * @param {unknown} error
 * @returns {Json}
 */
export function details(error) {
  if (error instanceof ApiError) return error.details;
  if (!(error instanceof TypeError || error instanceof DOMException)) throw error;
  return { code: "UNREACHABLE", reason: "UNREACHABLE", message: "the control node does not answer", remedy: "check the connection" };
}

/**
 * @param {Json} error
 * @param {string | null} header The sign-in that the request had. Another tab may have replaced it since.
 */
function failure(error, header) {
  if (error.code === "UNAUTHENTICATED" && header !== null && header === localStorage.getItem(STORED)) {
    localStorage.removeItem(STORED);
    session.onEnded();
  }
  return new ApiError(error);
}

/**
 * @param {string} path
 * @param {Json} body An object, or a file.
 * @param {{signal?: AbortSignal, accept?: string, header?: string | null}} [options]
 */
async function send(path, body, { signal, accept, header = localStorage.getItem(STORED) } = {}) {
  const isFile = body instanceof Blob;
  const response = await fetch(path, {
    method: "POST",
    headers: { [STORED]: header ?? "", "Content-Type": isFile ? "application/octet-stream" : "application/json", Accept: accept ?? "*/*" },
    body: isFile ? body : JSON.stringify(body),
    signal: signal ?? AbortSignal.timeout(CALL_MS),
  });
  if (response.ok) return response;
  const ofProxy = { code: "UNREACHABLE", reason: "UNREACHABLE", message: `the answer was HTTP ${response.status}` };
  throw failure((await response.json().catch(() => ({}))).error ?? ofProxy, header);
}

/**
 * Calls a method such as `Hosts/Cordon`. The field `data` may be a file. A call with a `request_id` is repeated while a leader is
 * elected or an image is copied.
 * @param {string} method
 * @param {Json} [request]
 * @returns {Promise<Json>}
 */
export async function call(method, request = {}) {
  const { data, ...fields } = request;
  const path = data ? `../v1/${method}?${new URLSearchParams(fields)}` : `../v1/${method}`;
  let mayBeApplied = false;
  for (let attempt = 1; ; attempt++) {
    try {
      return await (await send(path, data ?? request)).json();
    } catch (error) {
      const { code, reason } = details(error);
      const mayPass = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "UNREACHABLE"].includes(code) && reason !== "REGISTRY_FAILED";
      mayBeApplied ||= mayPass && reason !== "IMAGE_FETCHING";
      if (!(request.request_id && mayPass && attempt < 6) && !(reason === "IMAGE_FETCHING" && attempt < 60)) {
        throw new ApiError({ ...details(error), mayBeApplied });
      }
      await new Promise((resolve) => setTimeout(resolve, Math.min(attempt * 500, 3_000)));
    }
  }
}

/**
 * All rows of a list of the API.
 * @param {string} method
 * @param {string} field
 * @param {Json} [request]
 * @returns {Promise<Json[]>}
 */
export async function all(method, field, request = {}) {
  const rows = [];
  let token = "";
  do {
    const page = await call(method, { ...request, page_size: 500, page_token: token });
    rows.push(...page[field]);
    token = page.next_page_token;
  } while (token);
  return rows;
}

/**
 * Passes each message of a stream on, until it ends or `signal` aborts it.
 * @param {string} method
 * @param {Json} request
 * @param {AbortSignal} signal
 * @param {(message: Json) => void} take
 */
export async function stream(method, request, signal, take) {
  const header = localStorage.getItem(STORED);
  const response = await send(`../v1/${method}`, request, { signal, header });
  const reader = /** @type {NonNullable<Response["body"]>} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop() ?? "";
    for (const message of lines.map((line) => JSON.parse(line))) {
      if (message.error) throw failure(message.error, header);
      take(message);
    }
  }
}

/**
 * The bytes of a download. They get a type that no browser shows as a page.
 * @param {string} method
 * @param {Json} request
 */
export async function download(method, request) {
  const type = "application/octet-stream";
  const response = await send(`../v1/${method}`, request, { accept: type, signal: new AbortController().signal });
  return new Blob([await response.blob()], { type });
}

/** @param {string} secret The code of a link, or an API token. */
export async function signIn(secret) {
  const response = await send("../auth/sign-in", { secret }, { header: null });
  localStorage.setItem(STORED, (await response.json()).header);
}

export async function signOut() {
  await send("../auth/sign-out", {});
  localStorage.removeItem(STORED);
}
