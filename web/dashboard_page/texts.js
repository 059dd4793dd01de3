// Texts of the dashboard as parts of the page. No text is ever parsed as HTML.

import { element, unbroken } from "./elements.js";

/** A host name or an IP address, and a port. */
export const HOST_AND_PORT = /^(\[[\da-f:.]+\]|[\w.-]+):(\d{1,5})$/i;

/**
 * An element that the page always has.
 * @param {string} id
 */
export const fixed = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * An element with a class.
 * @param {string} name
 * @param {string} className
 * @param {...(Node | string)} children
 * @returns {HTMLElement}
 */
export const part = (name, className, ...children) => Object.assign(element(name, ...children), { className });

/**
 * A number with its noun, such as `2 proxies`.
 * @param {number} count
 * @param {string} noun
 */
export const plural = (count, noun) => `${count} ${count === 1 ? noun : `${noun.replace(/(?<![aeiou])y$/, "ie")}s`}`;

/**
 * A message whose names and values in backticks are shown as code.
 * @param {string} text
 * @returns {(Node | string)[]}
 */
export const withCode = (text) => text.split(/`([^`]*)(?:`|$)/)
  .flatMap((piece, place) => (place % 2 === 1 ? [element("code", ...unbroken(piece))] : unbroken(piece)));

/**
 * A row of a table with facts.
 * @param {string} label
 * @param {...(Node | string)} content
 * @returns {HTMLElement}
 */
export const factRow = (label, ...content) => element("tr", Object.assign(element("th", label), { scope: "row" }), element("td", ...content));

/**
 * The proxies that a sum does not include.
 * @param {string[]} [missing] their admin addresses
 */
export function withoutProxies(missing = []) {
  if (missing.length === 0) return "";
  return `Incomplete: ${missing.length > 1 ? plural(missing.length, "proxy") : `the proxy ${missing[0]}`} did not answer.`;
}

/**
 * A link to the live page of a proxy, or only the text if it is no address.
 * @param {string} addr
 * @param {boolean} [hasTls]
 * @returns {Node | string}
 */
export function livePageLink(addr, hasTls) {
  if (!HOST_AND_PORT.test(addr)) return addr;
  return Object.assign(element("a", ...unbroken(addr)), { href: `${hasTls ? "https" : "http"}://${addr}/`, target: "_blank", rel: "noreferrer", title: "The live page of this proxy" });
}

const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
const DAY_AND_TIME = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric", hour: "numeric", minute: "2-digit" });

/**
 * A point in time, with its day unless that is today.
 * @param {number} seconds since 1970
 * @returns {HTMLElement}
 */
export function moment(seconds) {
  const date = new Date(seconds * 1000);
  const format = date.toDateString() === new Date().toDateString() ? TIME : DAY_AND_TIME;
  return Object.assign(element("time", format.format(date)), { dateTime: date.toISOString() });
}
