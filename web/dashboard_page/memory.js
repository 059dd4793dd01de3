// What fills the memory: the last measurement of the keys, for the product or one group. Only a button starts one.

import { address, cell, element, emptyRow, labelled, sentence, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, moment, part, withCode } from "./texts.js";

/**
 * @typedef {{ name: string, depth: number, keys: number, bytes: number }} Part
 * @typedef {{ name: string, group: number, database: number, type: string, bytes: number, ttl_ms: ?number }} LargeKey
 * @typedef {{ keys: number, bytes: number, largest: LargeKey[], prefixes: Part[], types: Part[], deadlines: Part[] }} Usage
 * @typedef {{ id: number, keys_read: number, keys: number, larger_dataset: ?number, is_complete: boolean, error: ?string }} MeasuredGroup
 * @typedef {{ started_ms: number, is_running: boolean, groups: MeasuredGroup[], hidden_because: ?string, usage: Usage }} Report
 * @typedef {import("./product.js").Request} Request
 */

/** Another operator may start a measurement. A running one is read with each update of the page. */
const REFRESH_MS = 10_000;
const KEYS_MAX = 10;

const scope = /** @type {HTMLSelectElement} */ (fixed("memory-scope"));

/** @type {?Report} */
let report = null;
let requestedAt = -Infinity;
/** Counts requests, so that a late response is ignored. */
let requests = 0;

/** @param {Request} request */
export function startMemory(request) {
  scope.addEventListener("change", () => load(request));
  fixed("measure").addEventListener("click", () => {
    scope.value = "";
    request("/api/keyway/orders", { order: report?.is_running ? "stop_measuring" : "measure_keys" }).then(() => load(request), showError);
  });
}

/** @param {Request} request */
export function showMemory(request) {
  if (report?.is_running || performance.now() - requestedAt >= REFRESH_MS) load(request);
}

/** @param {Error} error */
const showError = ({ message }) => fixed("memory-state").replaceChildren(...withCode(sentence(message)));

/** @param {Request} request */
async function load(request) {
  const number = (requests += 1);
  requestedAt = performance.now();
  try {
    const answer = /** @type {?Report} */ (await request(`/api/keyway/memory${scope.value && `?group=${scope.value}`}`));
    if (number !== requests) return;
    report = answer;
    show();
  } catch (error) {
    scope.value = "";
    showError(/** @type {Error} */ (error));
  }
}

function show() {
  fixed("measure").textContent = report?.is_running ? "Stop" : "Measure";
  fixed("memory-result").hidden = fixed("memory-choice").hidden = !report;
  if (!report) return fixed("memory-state").replaceChildren("Not measured yet. A measurement reads the size of each key, from replicas where possible.");
  const { groups, usage } = report;
  const selected = scope.value;
  showChildren(scope, [new Option("all groups", ""), ...groups.map(({ id }) => new Option(`group ${id}`, `${id}`))]);
  scope.value = selected;
  showChildren(fixed("memory-state"), [element("span", ...stateOf(report, groups.filter(({ id }) => [`${id}`, ""].includes(selected))))]);
  for (const list of /** @type {const} */ (["prefixes", "types", "deadlines"])) showRows(`memory-${list}`, partRows(usage[list], usage));
  showRows("memory-largest", usage.largest.slice(0, KEYS_MAX).map(({ name, group, database, type, bytes, ttl_ms: ttl }) => element("tr",
    address(name), labelled("Type", type), labelled("Group", `${group}${database ? `, database ${database}` : ""}`),
    cell("Expires", ttl == null ? "never" : numbers.span(ttl)), cell("Memory", numbers.bytes(bytes)))));
}

/**
 * @param {string} id
 * @param {HTMLElement[]} rows
 */
const showRows = (id, rows) => showChildren(fixed(id), rows.length > 0 ? rows : [emptyRow(4, "No keys.")]);

/**
 * @param {Report} last
 * @param {MeasuredGroup[]} groups
 */
function stateOf({ started_ms: started, is_running: isRunning, hidden_because: reason, usage }, groups) {
  const read = groups.reduce((sum, group) => sum + group.keys_read, 0);
  const estimate = ` ${isRunning ? "Reading: this" : "This"} is an estimate from ${Math.floor((100 * read) / Math.max(1, usage.keys))} % of the keys.`;
  return [
    `${numbers.count(usage.keys)} keys use ${numbers.bytes(usage.bytes)}, measured from `, moment(started / 1000), ".",
    groups.every((group) => group.is_complete) ? "" : estimate,
    ...groups.filter((group) => group.larger_dataset).slice(0, 3).map(({ id, larger_dataset: bytes }) =>
      ` Group ${id} has ${numbers.bytes(bytes)} of data: keys with a few large elements are underestimated.`),
    ...withCode(reason ? ` Names are replaced, because ${reason}.` : ""),
    ...groups.filter(({ error }) => error).slice(0, 3).map(({ id, error }) => part("span", "failure", ...withCode(`Group ${id} could not be read: ${error}.`))),
  ];
}

/**
 * @param {Part[]} parts
 * @param {Usage} all
 */
function partRows(parts, all) {
  const rest = (/** @type {"keys" | "bytes"} */ field) => parts.reduce((left, one) => left - (one.depth === 0 ? one[field] : 0), all[field]);
  const others = rest("bytes") > all.bytes / 1000 ? [{ name: "(others)", depth: 0, keys: rest("keys"), bytes: rest("bytes") }] : [];
  return [...parts, ...others].map(({ name, depth, keys, bytes }) => {
    const [title, bar] = [address(name || "(no prefix)"), part("span", "bar")];
    title.style.paddingLeft = `${depth}rem`;
    bar.style.width = `${(100 * bytes) / Math.max(1, all.bytes)}%`;
    return element("tr", title, part("td", "share", bar), cell("Keys", numbers.count(keys)), cell("Memory", numbers.bytes(bytes)));
  });
}
