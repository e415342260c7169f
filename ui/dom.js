// Describes elements, and updates the page to a description without losing focus or selection.
// Text becomes text nodes only: the content policy rejects markup from strings.

import { mayOpen } from "./rights.js";

/** @typedef {Record<string, any>} Attributes */
/** @typedef {{tag: string, attributes: Attributes, children: Child[]}} Description */
/** @typedef {Description | string | number | false | null | undefined | Children | (() => Child)} Child */
/** @typedef {Child[]} Children */

const SVG = new Set(["svg", "use", "rect", "g", "path", "line", "circle", "text"]);
const PROPERTIES = new Set(["value", "checked"]);

/** @type {WeakMap<Node, Description>} */
const drawn = new WeakMap();

/**
 * Describes an element. `tag` may have classes: `a.button.small`. Beside the attributes of HTML there are `key`, which
 * follows an element through reordering, `memo`, which skips its children while it is equal, and `after`, which gets the element.
 * A link to a page that is closed to the caller becomes text, and the style sheet hides it if it is a button.
 * @param {string} tag
 * @param {Attributes | null} [attributes]
 * @param {Child[]} children
 * @returns {Description}
 */
export function h(tag, attributes, ...children) {
  const [name, ...classes] = tag.split(".");
  const all = [...classes, attributes?.class].filter(Boolean).join(" ");
  const closed = name === "a" && !mayOpen(attributes?.href ?? "") && { href: undefined };
  return { tag: name, attributes: { ...attributes, ...closed, class: all || undefined }, children };
}

/**
 * @param {Child} child
 * @returns {(Description | string)[]}
 */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  if (typeof child === "function") return flatten(child());
  if (child === false || child === null || child === undefined || child === "") return [];
  return [typeof child === "object" ? child : String(child)];
}

/** @param {Description | string | undefined} item */
function identity(item) {
  return typeof item === "object" ? `${item.tag} ${item.attributes.key ?? item.attributes.class?.split(" ")[0]}` : "";
}

/**
 * Makes the children of `parent` match a description.
 * @param {Element} parent
 * @param {Child} children
 */
export function update(parent, children) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) {
    const key = identity(drawn.get(node));
    unused.get(key)?.push(node) ?? unused.set(key, [node]);
  }
  const pairs = flatten(children).map((item) => ({ item, node: unused.get(identity(item))?.shift() ?? create(item) }));
  // A row must not move while somebody is about to click it.
  const isHeld = parent.hasAttribute("data-steady") && matchMedia("(hover: hover)").matches && parent.matches(":hover");
  for (const node of [...unused.values()].flat()) {
    if (isHeld && node instanceof HTMLElement) node.inert = true;
    else node.remove();
  }
  let next = parent.firstChild;
  for (const { item, node } of pairs) {
    if (node === next) next = next.nextSibling;
    else if (!isHeld) parent.insertBefore(node, next);
    else if (!node.parentNode) parent.append(node);
    if (typeof item === "object") change(/** @type {HTMLElement} */ (node), item);
    else if (node.nodeValue !== item) node.nodeValue = item;
  }
}

/** @param {Description | string} item */
function create(item) {
  if (typeof item === "string") return document.createTextNode(item);
  return SVG.has(item.tag) ? document.createElementNS("http://www.w3.org/2000/svg", item.tag) : document.createElement(item.tag);
}

/**
 * @param {HTMLElement} element
 * @param {Description} item
 */
function change(element, item) {
  const before = drawn.get(element)?.attributes ?? {};
  const { key: _key, memo, after, ...attributes } = item.attributes;
  drawn.set(element, item);
  if (element.inert) element.inert = false;
  for (const name of new Set([...Object.keys(before), ...Object.keys(attributes)])) {
    const value = attributes[name];
    if (name.startsWith("on")) Reflect.set(element, name, value ?? null);
    else if (PROPERTIES.has(name) || value === before[name]) continue;
    else if (value === undefined || value === null || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : value);
  }
  if (memo === undefined || memo !== before.memo) update(element, item.children);
  // A select takes its value only once it has its options.
  for (const name of PROPERTIES) {
    if (name in attributes && Reflect.get(element, name) !== attributes[name]) Reflect.set(element, name, attributes[name]);
  }
  after?.(element);
}
