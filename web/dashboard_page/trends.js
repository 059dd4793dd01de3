// The last hour of requests, errors and memory: large charts for the product or one group, and small ones in the card
// of each group. Only the groups near the screen are read and drawn.

import { LineChart } from "./charts.js";
import { element, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, part } from "./texts.js";

/**
 * @typedef {Record<"requests_per_second" | "errors_per_second" | "memory", (?number)[]>} Series
 * @typedef {{ period_seconds: number, product: Series, groups: Record<string, Series> }} History
 * @typedef {{ field: keyof Series, color: string, format: (value: number) => string, ofProduct: string, ofGroup: string }} Figure
 */

/** The interval at which the dashboard adds points. */
const REFRESH_MS = 10_000;

/** The dashboard returns at most 50 groups. One is for the large charts. */
const CARDS_MAX = 49;

/** Cards up to this distance from the screen have charts, in pixels. */
const MARGIN = 1200;

/** @type {Figure[]} */
const FIGURES = [
  { field: "requests_per_second", color: "--accent", format: numbers.rate, ofProduct: "Requests of clients", ofGroup: "Requests" },
  { field: "errors_per_second", color: "--bad", format: numbers.rate, ofProduct: "Errors that clients received", ofGroup: "Error replies" },
  { field: "memory", color: "--proxy", format: numbers.bytes, ofProduct: "Memory of all primaries", ofGroup: "Memory" },
];

const scope = /** @type {HTMLSelectElement} */ (fixed("history-scope"));

/** @type {?History} */
let history = null;
/** The groups of the last request, and its time. @type {string[]} */
let requested = [];
let requestedAt = -Infinity;
let isLoading = false;

/** What each element shows. @type {WeakMap<HTMLElement, { history: History, group: string }>} */
let drawn = new WeakMap();

/**
 * The place for the charts of a group in its card. Updates of the card keep its content.
 * @param {number} group
 */
export function trendsPlace(group) {
  const made = part("div", "trends");
  Object.assign(made.dataset, { keepsContent: "", trendsOf: group });
  return made;
}

/**
 * The elements near the screen, the nearest first.
 * @param {string} selector
 */
export function nearScreen(selector) {
  const all = [.../** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll(selector))];
  const places = all.filter((place) => place.checkVisibility()).map((place) => {
    const { top, bottom } = place.getBoundingClientRect();
    return { place, distance: Math.max(0, top - innerHeight, -bottom) };
  });
  return places.filter(({ distance }) => distance <= MARGIN).sort((a, b) => a.distance - b.distance).map(({ place }) => place);
}

const nearPlaces = () => nearScreen(".trends").slice(0, CARDS_MAX);

/**
 * Reads the history if it is outdated or lacks a group, and draws what has changed.
 * @param {import("./product.js").Product} product
 * @param {(path: string) => Promise<History>} request
 */
export async function showTrends({ groups }, request) {
  const selected = groups.some(({ id }) => `${id}` === scope.value) ? scope.value : "";
  showChildren(scope, [new Option("all groups", ""), ...groups.map(({ id }) => new Option(`group ${id}`, `${id}`))]);
  if (scope.value !== selected) scope.value = selected;
  const wanted = [...new Set([selected, ...nearPlaces().map((place) => place.dataset.trendsOf ?? "")])].filter(Boolean);
  const isOutdated = performance.now() - requestedAt >= REFRESH_MS || wanted.some((group) => !requested.includes(group));
  if (isOutdated && !isLoading && groups.length > 0) {
    [isLoading, requested, requestedAt] = [true, wanted, performance.now()];
    // Without an answer, the charts keep their points.
    history = await request(`/api/keyway/history?groups=${wanted.join(",")}`).catch(() => history);
    isLoading = false;
  }
  draw();
}

/** Draws all charts again with the current colours and size. */
export function redrawTrends() {
  drawn = new WeakMap();
  draw();
}

function draw() {
  fixed("history-hint").textContent = scope.value === ""
    ? "Errors are counted by the proxies. They include the requests that failed because a primary was down."
    : "These are the figures of the primary. A gap means that it did not answer; the errors of clients in this time are shown for all groups.";
  drawPlace(fixed("history"), scope.value, true);
  for (const place of nearPlaces()) drawPlace(place, place.dataset.trendsOf ?? "", false);
}

/**
 * @param {HTMLElement} place
 * @param {string} group empty: the product
 * @param {boolean} isLarge
 */
function drawPlace(place, group, isLarge) {
  const before = drawn.get(place);
  if (!history?.product || (before?.history === history && before.group === group)) return;
  drawn.set(place, { history, group });
  const series = group === "" ? history.product : history.groups[group];
  place.replaceChildren();
  const charts = FIGURES.map((figure) => {
    const values = series?.[figure.field] ?? [];
    // All charts have the same time axis, also those of a new group.
    const missing = new Array(Math.max(0, (history?.product.memory.length ?? 0) - values.length)).fill(null);
    return addChart(place, figure, group === "" ? figure.ofProduct : figure.ofGroup, [...missing, ...values], isLarge);
  });
  for (const chart of charts) chart.draw();
}

/**
 * @param {HTMLElement} place
 * @param {Figure} figure
 * @param {string} title
 * @param {(?number)[]} values
 * @param {boolean} isLarge
 */
function addChart(place, { field, color, format }, title, values, isLarge) {
  const known = values.filter((value) => value != null);
  const highest = Math.max(0, ...known);
  const summary = known.length > 0 ? `max ${format(highest)}` : "no data";
  const canvas = element("canvas");
  canvas.ariaLabel = `${title} in the last hour: ${summary}`;
  const made = element("figure", element("figcaption", `${title} `, element("span", summary)), canvas);
  made.dataset.figure = field;
  place.append(made);
  // The axis has round numbers in the unit of its labels.
  const unit = field === "memory" ? 1024 ** Math.floor(Math.log2(Math.max(1, highest)) / 10) : 1;
  const label = field === "memory" ? (/** @type {number} */ value) => format(value * unit) : numbers.count;
  const chart = new LineChart(canvas, [color], isLarge ? label : undefined, 0.9);
  chart.showHistory(values.map((value) => (value == null ? null : [value / unit])), history?.period_seconds);
  return chart;
}
