// Latency, hot keys and slow requests of all proxies together, and the versions of proxies and dashboards.

import { address, cell, element, emptyRow, labelled, sentence, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, moment, plural, withoutProxies } from "./texts.js";
import { whileShown } from "./views.js";

/**
 * @typedef {{ key: string, server: ?string, requests_per_second: number }} HotKey
 * @typedef {{ request: string, unix_s: number, total_us: number }} SlowRequest
 * @typedef {{ version: string, run_id: string, latency: number[][], slow_requests: ?SlowRequest[] }} Activity
 * @typedef {Record<string, Activity>} Activities by the admin address of their proxy
 */

/** Each request makes the dashboard ask all proxies. */
const REFRESH_MS = 5000;
const ROWS_MAX = 10;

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
  const empty = all.length === 0 ? "Unknown." : all[0].slow_requests ? "None." : "Keys are only shown if the dashboard has users.";
  const slowest = all.flatMap((one) => one.slow_requests ?? []).sort((a, b) => b.total_us - a.total_us).slice(0, ROWS_MAX);
  const rows = slowest.map((slow) => element("tr", address(slow.request), labelled("Time", moment(slow.unix_s)), cell("Duration", numbers.time(slow.total_us))));
  showChildren(fixed("slow-requests"), rows.length > 0 ? rows : [emptyRow(3, empty)]);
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

export const showHotKeys = whileShown(["activity-card"], REFRESH_MS / 2, async (/** @type {import("./product.js").Request} */ request) => {
  try {
    const { keys, missing_proxies: missing } = /** @type {{ keys: HotKey[], missing_proxies?: string[] }} */ (await request("/api/keyway/hotkeys"));
    const rows = keys.map((hot) => element("tr", address(hot.key), labelled("Server", hot.server ?? "–"), cell("Requests", numbers.rate(hot.requests_per_second))));
    const remark = withoutProxies(missing) || (rows.length === 0 && "No key has one request per second.");
    showChildren(fixed("hot-keys"), remark ? [...rows, emptyRow(3, remark)] : rows);
  } catch (error) {
    showChildren(fixed("hot-keys"), [emptyRow(3, sentence(/** @type {Error} */ (error).message.replaceAll("`", "")))]);
  }
});
