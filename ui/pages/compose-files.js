// The files of a Compose project, chosen or pasted, and their editor. They may have passwords, and stay in memory.

import { hex } from "../api.js";
import { app } from "../app.js";
import { h } from "../dom.js";
import { segments } from "../parts/basics.js";
import { choicesOf, field } from "../parts/fields.js";

/** @import * as v1 from "../v1.js" */
/** @import {ErrorText} from "../api.js" */

const FILE_BYTES_MAX = 1 << 20;
const ERRORS_SHOWN = 5;

/** @param {string} path */
const isYaml = (path) => /^[^/]*\.ya?ml$/i.test(path);

/** @param {string} path */
const isUsual = (path) => /^(docker-)?compose\.ya?ml$/.test(path);

/** The control node gets the sizes of the chosen files, and the content only of those that it asks for. */
export class Upload {
  /** @type {Map<string, File>} The chosen files. */
  files = new Map();
  /** @type {Record<string, string>} The files that are sent as text, as the user has edited them. */
  texts = Object.create(null);
  /** @type {Record<string, string>} */
  binary = Object.create(null);
  folder = "";
  /** @type {File | undefined} */
  archive;
  /** The files that the editor offers, the one that it shows, and the path of a further one. */
  editor = { paths: new Set(["compose.yaml", ".env"]), path: "compose.yaml", line: 0, further: "" };

  /** @type {v1.ComposeFiles | undefined} The files of the deployment that it edits. */
  kept;
  /** The id of the files that a chosen folder or archive replaces as a whole. */
  replaces = "";

  /** @param {v1.ComposeFiles} kept */
  static editing(kept) {
    const own = Object.assign(new Upload(), { kept });
    Object.assign(own.texts, kept.files);
    const paths = Object.keys(kept.files);
    const path = paths.find((other) => other === kept.compose_files[0]) ?? paths.find(isUsual) ?? paths[0];
    Object.assign(own.editor, { path, paths: new Set([path, ...paths]) });
    return own;
  }

  /**
   * @param {File[]} files
   * @param {Upload} earlier Its pasted files stay, and its chosen ones unless these are another project.
   * @returns {Promise<Upload>}
   */
  static async of(files, earlier) {
    const own = Object.assign(new Upload(), { replaces: earlier.kept?.id ?? earlier.replaces });
    if (files.length === 1 && /\.(tar|tar\.gz|tgz|zip)$/i.test(files[0].name)) return Object.assign(own, { archive: files[0] });
    for (const file of files) {
      const [folder, ...inner] = file.webkitRelativePath.split("/");
      own.folder = folder;
      own.files.set(inner.join("/") || file.name, file);
    }
    const yaml = [...own.files].filter(([path, file]) => isYaml(path) && file.size <= FILE_BYTES_MAX).map(([path]) => path);
    const usual = yaml.filter(isUsual);
    // Without a usual name, the node finds the Compose file among the others.
    await own.send(usual.length ? usual : yaml);
    // A folder is the whole project.
    if (own.folder && earlier.kept) return Upload.of(files, Object.assign(new Upload(), { replaces: own.replaces }));
    own.kept = earlier.kept;
    const isProject = own.folder || usual.length || yaml.some((path) => !path.includes(".override.") && /^services:/m.test(own.texts[path]));
    /** @param {string} path */
    const stays = (path) => !own.files.has(path) && !(isProject && !own.kept && earlier.files.has(path)) && !(usual.length && isUsual(path));
    for (const path of Object.keys(earlier.texts).filter(stays)) own.texts[path] = earlier.texts[path];
    own.files = new Map([...[...earlier.files].filter(([path]) => stays(path)), ...own.files]);
    if (!isProject) own.folder = earlier.folder;
    const paths = Object.keys(own.texts).filter((path) => yaml.includes(path) || earlier.editor.paths.has(path));
    own.editor.path = paths.find(isUsual) ?? paths.find(isYaml) ?? own.editor.path;
    own.editor.paths = new Set([own.editor.path, ...paths, ...(own.kept ? [] : [".env"])]);
    return own;
  }

  /** Whether there is nothing to plan yet. */
  get isEmpty() {
    return !this.archive && !this.files.size && !Object.entries(this.texts).some(([path, text]) => (this.kept || isYaml(path)) && text.trim());
  }

  /** @param {string} path */
  #isSent = (path) => path in this.texts || path in this.binary;

  /**
   * Adds files and folders to the next request. Returns whether any was new.
   * @param {string[]} paths
   */
  async send(paths) {
    /** @param {string} path */
    const isNeeded = (path) => paths.some((own) => own === "." || own === path || path.startsWith(`${own}/`));
    const more = [...this.files].filter(([path]) => isNeeded(path) && !this.#isSent(path));
    for (const [path, file] of more) {
      const bytes = new Uint8Array(await file.arrayBuffer());
      try {
        this.texts[path] = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
      } catch {
        this.binary[path] = hex(bytes);
      }
    }
    return more.length > 0;
  }

  /** The fields of a request that have the files. A pasted file that was emptied no longer exists. */
  fields() {
    const files = Object.fromEntries(Object.entries(this.texts).filter(([path, text]) => text || this.files.has(path)));
    const withheld = [...this.files].filter(([path]) => !this.#isSent(path)).map(([path, file]) => [path, file.size]);
    const edit = this.kept ? { edits: this.kept.id } : this.replaces && { edits: this.replaces, is_whole: true };
    return { ...edit, folder: this.folder, files, binary_files: { ...this.binary }, withheld_files: Object.fromEntries(withheld) };
  }

  /**
   * Shows a file in the editor.
   * @param {string} path
   * @param {number} [line] The line to select.
   */
  async open(path, line = 0) {
    if ((this.files.get(path)?.size ?? Infinity) <= FILE_BYTES_MAX) await this.send([path]);
    this.editor.paths.add(path);
    Object.assign(this.editor, { path, line });
    app.draw();
  }
}

/**
 * @param {HTMLTextAreaElement} area
 * @param {number} line
 */
function selectLine(area, line) {
  const lines = area.value.split("\n");
  const start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
  area.focus();
  area.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
  area.scrollTop = (line - area.rows / 2) * Number.parseFloat(getComputedStyle(area).lineHeight);
}

/**
 * @param {Upload} upload
 * @param {ErrorText[]} errors
 */
export function filesEditor(upload, errors) {
  const { editor, texts } = upload;
  const { path } = editor;
  const placed = errors.flatMap(({ file, line }) => (file && line && file in texts ? [{ file, line }] : []));
  const numbered = placed.filter(({ file }) => file === path).map(({ line }) => line);
  const places = new Map(placed.map((place) => [`${place.file}, line ${place.line}`, place]));
  /** @param {[string, {file: string, line: number}]} entry */
  const jump = ([label, { file, line }]) => h("button.button.small", { type: "button", onclick: () => upload.open(file, line) }, `Go to ${label}`);
  const add = () => {
    const further = editor.further.trim().replace(/^\.\//, "");
    editor.further = "";
    if (further) upload.open(further);
  };
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    if (event.key !== "Enter") return;
    // It would submit the form.
    event.preventDefault();
    add();
  };
  /** @param {HTMLElement} element */
  const after = (element) => {
    const area = element.querySelector("textarea");
    if (area && editor.line) selectLine(area, editor.line);
    editor.line = 0;
  };
  const isChosen = upload.files.has(path);
  const placeholder = isYaml(path) ? "services:\n  web:\n    image: nginx:1.27" : path.endsWith(".env") && "NAME=value";
  const isHidden = [...(upload.kept?.hidden_files ?? []), ...(upload.kept?.shipped_paths ?? [])].includes(path);
  const note = isChosen ? "Your file stays as it is." : isHidden && "The kept file is not shown. Any text here replaces all of it.";
  return h(
    "div.files.wide",
    { after },
    segments(choicesOf([...editor.paths]), path, (chosen) => upload.open(chosen)),
    isChosen && !(path in texts)
      ? h("p.note", null, `${path} is too large or is not UTF-8, so it cannot be edited here.`)
      : field(path, texts, path, { rows: upload.kept ? 26 : 16, numbered, placeholder, note }),
    places.size > 0 && h("div.row", { key: "errors" }, [...places].slice(0, ERRORS_SHOWN).map(jump)),
    h(
      "div.row",
      // The name of a file is no change of the project.
      { key: "further", oninput: (/** @type {Event} */ event) => event.stopPropagation() },
      field("Another file", editor, "further", { placeholder: "web.env", onkeydown }),
      h("button.button", { type: "button", onclick: add }, "Open"),
    ),
  );
}
