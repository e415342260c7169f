// Calls the public REST API with the browser's sign-in.

/** @import * as v1 from "./v1.js" */

/** @typedef {keyof v1.Methods} Method */

/**
 * The methods that have at least these fields in their `request`, `response` or `stream`.
 * @template Shape
 * @typedef {{[M in Method]: v1.Methods[M] extends Shape ? M : never}[Method]} MethodWith
 */

/**
 * @template Message
 * @typedef {Message extends {data: string} ? v1.Input<Omit<Message, "data">> & {data?: Blob | string} : v1.Input<Message>} WithFile
 */

/**
 * @template {Method} M
 * @typedef {WithFile<v1.Methods[M]["request"]>} RequestOf
 */

/**
 * @template {MethodWith<{response: object}>} M
 * @typedef {v1.Methods[M]["response"]} ResponseOf
 */

/** @typedef {MethodWith<{stream: {data: string}}>} DownloadMethod */
/** @typedef {{message: string, remedy?: string, file?: string, line?: number}} ErrorText */
/** @typedef {ErrorText & {code: string, reason: string, metadata?: Record<string, string>, errors?: ErrorText[], mayBeApplied?: boolean}} Failure */

const STORED = "muster-sign-in";
const END_MARK = "Muster-End-Mark";
const CALL_MS = 45_000;
/** The plan of a commit includes its fetch, for which a control node has four minutes. */
const COMMIT_PLAN_MS = 250_000;
/** The largest body that nginx passes on by default. */
const PROXY_BYTES = 1 << 20;
const LARGER_BODIES = "raise the proxy's limit for uploads. In nginx, add the line client_max_body_size 0; beside proxy_pass";

/** An error response of the API. */
export class ApiError extends Error {
  /** @param {Failure} error */
  constructor(error) {
    super(error.message);
    /** @type {Failure} */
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

/**
 * JSON that a reader of YAML leaves unchanged: it would reject some characters, and take others for line breaks.
 * @param {unknown} value
 */
export const json = (value) =>
  JSON.stringify(value).replace(/[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g, (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** With this id a change takes effect once, however often it is sent. */
export const requestId = () => `${Math.round(now())}-${hex(crypto.getRandomValues(new Uint8Array(16)))}`;

/**
 * @param {unknown} error
 * @returns {Failure}
 */
export function details(error) {
  if (error instanceof ApiError) return error.details;
  if (!(error instanceof TypeError || error instanceof DOMException)) throw error;
  return { code: "UNREACHABLE", reason: "UNREACHABLE", message: "the control node does not answer", remedy: "check the connection" };
}

/**
 * @param {Failure} error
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
 * The failure in an answer that is not the control node's, such as the error page of a proxy.
 * @param {number} status
 * @param {string} page
 * @returns {Failure}
 */
function ofProxy(status, page) {
  if (status === 413) return { code: "INVALID_ARGUMENT", reason: "PROXY_LIMIT", message: "a proxy refused the upload as too large", remedy: LARGER_BODIES };
  const words = /<title>([^<]*)/i.exec(page)?.[1] ?? (page.includes("<") ? "" : page);
  const said = `HTTP ${status} ${words.replace(String(status), "").replace(/\s+/g, " ").trim().slice(0, 100)}`.trim();
  const unreachable = { code: "UNREACHABLE", reason: "UNREACHABLE" };
  if (status >= 500)
    return { ...unreachable, message: `a proxy got no answer from the control node (${said})`, remedy: "check the control node and the proxy's log" };
  return { ...unreachable, message: `a proxy answered in place of the control node (${said})`, remedy: "reload the page, or check the proxy's settings" };
}

/**
 * @param {string} page
 * @returns {Failure | undefined}
 */
function errorIn(page) {
  try {
    const { error } = JSON.parse(page);
    return typeof error.reason === "string" ? error : undefined;
  } catch {
    return undefined;
  }
}

/**
 * @param {string} path
 * @param {unknown} body A request, or a file.
 * @param {{signal?: AbortSignal, accept?: string, header?: string | null, more?: Record<string, string>}} [options]
 */
async function send(path, body, { signal, accept, header = localStorage.getItem(STORED), more } = {}) {
  const isFile = body instanceof Blob;
  const sent = isFile ? body : JSON.stringify(body);
  const type = isFile ? "application/octet-stream" : "application/json";
  const response = await fetch(path, {
    method: "POST",
    // The origin tells the node its address behind a proxy that changes Host.
    headers: { [STORED]: header ?? "", "Muster-Origin": location.origin, "Content-Type": type, Accept: accept ?? "*/*", ...more },
    body: sent,
    signal: signal ?? AbortSignal.timeout(CALL_MS),
  }).catch((error) => {
    // A proxy may close the connection before the browser has read its refusal.
    const isLarge = error instanceof TypeError && (typeof sent === "string" ? sent.length : sent.size) > PROXY_BYTES;
    throw isLarge ? new ApiError({ ...details(error), remedy: `check the connection, or ${LARGER_BODIES}` }) : error;
  });
  if (response.ok && !response.headers.get("Content-Type")?.startsWith("text/html")) return response;
  const page = await response.text().catch(() => "");
  throw failure(errorIn(page) ?? ofProxy(response.status, page), header);
}

/**
 * Opens a WebSocket. It cannot have headers, so `signIn` goes into its first message.
 * @param {string} path
 */
export function openSocket(path) {
  const signIn = localStorage.getItem(STORED);
  const socket = new WebSocket(new URL(path, location.href).href.replace(/^http/, "ws"));
  socket.binaryType = "arraybuffer";
  return { socket, signIn, failureOf: (/** @type {Failure} */ error) => failure(error, signIn).details };
}

/**
 * Calls a method such as `Hosts/Cordon`. The field `data` may be a file. A call with a `request_id` is repeated while a leader is
 * elected or an image is copied.
 * @template {MethodWith<{response: object}>} M
 * @param {M} method
 * @param {RequestOf<M>} [request]
 * @returns {Promise<ResponseOf<M>>}
 */
export async function call(method, request) {
  const { data, ...fields } = /** @type {{data?: Blob | string, request_id?: string}} */ (request ?? {});
  const isFile = data instanceof Blob;
  const path = isFile ? `../v1/${method}?${new URLSearchParams(fields)}` : `../v1/${method}`;
  let mayBeApplied = false;
  for (let attempt = 1; ; attempt++) {
    try {
      const signal = path.endsWith("/GitSources/GetPlan") ? AbortSignal.timeout(COMMIT_PLAN_MS) : undefined;
      return await (await send(path, isFile ? data : { ...fields, data }, { signal })).json();
    } catch (error) {
      const { code, reason } = details(error);
      const mayPass = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "UNREACHABLE"].includes(code) && reason !== "REGISTRY_FAILED";
      mayBeApplied ||= mayPass && reason !== "IMAGE_FETCHING";
      if (!(fields.request_id && mayPass && attempt < 6) && !(reason === "IMAGE_FETCHING" && attempt < 60)) {
        throw new ApiError({ ...details(error), mayBeApplied });
      }
      await new Promise((resolve) => setTimeout(resolve, Math.min(attempt * 500, 3_000)));
    }
  }
}

/**
 * All rows of a list of the API.
 * @template {MethodWith<{request: {page_size: number, page_token: string}, response: {next_page_token: string}}>} M
 * @template {Exclude<keyof ResponseOf<M>, "next_page_token" | "revision">} Field
 * @param {M} method
 * @param {Field} field
 * @param {RequestOf<M>} [request]
 */
export async function all(method, field, request) {
  const rows = [];
  let token = "";
  do {
    const page = await call(method, /** @type {RequestOf<M>} */ ({ ...request, page_size: 500, page_token: token }));
    rows.push(.../** @type {unknown[]} */ (page[field]));
    token = page.next_page_token;
  } while (token);
  return /** @type {ResponseOf<M>[Field]} */ (rows);
}

/**
 * Passes each message of a stream on, until it ends or `signal` aborts it.
 * @template {MethodWith<{stream: object}>} M
 * @param {M} method
 * @param {RequestOf<M>} request
 * @param {AbortSignal} signal
 * @param {(message: v1.Methods[M]["stream"]) => void} take
 */
export async function stream(method, request, signal, take) {
  const header = localStorage.getItem(STORED);
  const response = await send(`../v1/${method}`, request, { signal, header, more: { [END_MARK]: requestId() } });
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
  // A proxy may pass a broken stream on as a complete one, also between two lines.
  const mark = response.headers.get(END_MARK);
  if (mark ? rest.trimStart() !== mark : rest) throw new TypeError("the stream broke off");
}

/**
 * The bytes of a download. They get a type that no browser shows as a page.
 * @template {DownloadMethod} M
 * @param {M} method
 * @param {RequestOf<M>} request
 */
export async function download(method, request) {
  const type = "application/octet-stream";
  // A proxy may pass a broken download on as a complete one.
  const more = { [END_MARK]: requestId() };
  const response = await send(`../v1/${method}`, request, { accept: type, signal: new AbortController().signal, more });
  const [bytes, mark] = [await response.blob(), response.headers.get(END_MARK) ?? ""];
  const size = Math.max(0, bytes.size - mark.length);
  if ((await bytes.slice(size).text()) === mark) return bytes.slice(0, size, type);
  throw new ApiError({ code: "UNAVAILABLE", reason: "UNAVAILABLE", message: "the download broke off", remedy: "try again" });
}

/** @param {string} secret The code of a link, or an API token. */
export async function signIn(secret) {
  const response = await send("../auth/sign-in", { secret }, { header: null });
  const { header } = await response.json();
  // Without HTTPS a browser drops the cookie of a node that has HTTPS.
  if (!isSecureContext) {
    await send("../v1/Callers/Get", {}, { header }).catch((error) => {
      const message = "the browser has not kept the cookie of the sign-in; open the console with https://";
      throw details(error).code === "UNAUTHENTICATED" ? new ApiError({ ...details(error), message }) : error;
    });
  }
  localStorage.setItem(STORED, header);
}

export async function signOut() {
  await send("../auth/sign-out", {});
  localStorage.removeItem(STORED);
}
