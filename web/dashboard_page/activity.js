// Latency, hot keys and slow requests of all proxies together, and the versions of proxies and dashboards.

import { address, cell, element, emptyRow, labelled, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, moment, plural } from "./texts.js";

/**
 * @typedef {{ key: string, server: ?string, requests_per_second: number }} HotKey
 * @typedef {{ request: string, unix_s: number, total_us: number }} SlowRequest
 * @typedef {{ version: string, run_id: string, latency: number[][], hot_keys: ?HotKey[], slow_requests: ?SlowRequest[] }} Activity
 * @typedef {Record<string, Activity>} Activities by the admin address of their proxy
 */

/** Each request makes the dashboard ask all proxies. */
const REFRESH_MS = 5000;
const ROWS_MAX = 10;

/** A key with fewer requests per second is not hot, even if no other one has more. */
const HOT_RATE_MIN = 1;

/** @type {Activities} */
let last = {};
let requestedAt = -Infinity;

/** @param {string} proxy its admin address */
export const versionOf = (proxy) => last[proxy]?.version || "unknown";

/**
 * @param {{ leader: string, dashboard_versions?: Record<string, string>, proxies: unknown[] }} product
 * @param {(path: string) => Promise<{ activity?: Activities }>} request
 */
export async function showActivity({ leader, dashboard_versions: versions = {}, proxies }, request) {
  showChildren(fixed("dashboards"), Object.entries(versions).map(([addr, version]) =>
    element("tr", address(addr), labelled("Role", addr === leader ? "leader" : "standby"), labelled("Version", version || "unknown"))));
  fixed("activity-card").hidden = proxies.length === 0;
  if (performance.now() - requestedAt < REFRESH_MS || proxies.length === 0) return;
  requestedAt = performance.now();
  const now = await request("/api/keyway/load").then((load) => load.activity ?? {}, () => /** @type {Activities} */ ({}));
  const all = Object.values(now);
  const [highest, others] = latency(now);
  fixed("latency-number").textContent = highest;
  fixed("latency").textContent = `${others} · from ${all.length} of ${plural(proxies.length, "proxy")}`;
  last = now;
  const empty = all.length === 0 ? "Unknown." : all[0].hot_keys ? "None." : "Keys are only shown if the dashboard has users.";
  const show = (/** @type {string} */ id, /** @type {HTMLElement[]} */ rows) => showChildren(fixed(id), rows.length > 0 ? rows : [emptyRow(3, empty)]);
  show("hot-keys", hottest(all).map((hot) =>
    element("tr", address(hot.key), labelled("Server", hot.server ?? "–"), cell("Requests", numbers.rate(hot.requests_per_second)))));
  const slowest = all.flatMap((one) => one.slow_requests ?? []).sort((a, b) => b.total_us - a.total_us).slice(0, ROWS_MAX);
  show("slow-requests", slowest.map((slow) =>
    element("tr", address(slow.request), labelled("Time", moment(slow.unix_s)), cell("Duration", numbers.time(slow.total_us)))));
}

/**
 * The 99th percentile of the requests since the last answer of each proxy, and a text with others.
 * @param {Activities} now
 */
function latency(now) {
  const known = Object.entries(now).filter(([addr, one]) => last[addr]?.run_id === one.run_id);
  const bins = known.flatMap(([addr, one]) => numbers.binsSince(one.latency, last[addr].latency)).sort((a, b) => a[0] - b[0]);
  if (bins.length === 0) return ["–", known.length > 0 ? "no recent requests" : "unknown"];
  const time = (/** @type {number} */ share) => numbers.time(numbers.quantile(bins, share));
  return [time(0.99), `p50 ${time(0.5)}, p99.9 ${time(0.999)}`];
}

/** @param {Activity[]} all */
function hottest(all) {
  /** @type {Map<string, HotKey>} */
  const sums = new Map();
  for (const hot of all.flatMap((one) => one.hot_keys ?? [])) {
    sums.set(hot.key, { ...hot, requests_per_second: hot.requests_per_second + (sums.get(hot.key)?.requests_per_second ?? 0) });
  }
  const hot = [...sums.values()].filter((one) => one.requests_per_second >= HOT_RATE_MIN);
  return hot.sort((a, b) => b.requests_per_second - a.requests_per_second).slice(0, ROWS_MAX);
}
