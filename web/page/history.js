// The time range of the charts: the last minutes from the page's own samples, or the last hour from the proxy.

import { byId } from "./elements.js";

/** The interval at which the proxy adds points. */
const REFRESH_MS = 10_000;

/** The value of a point for each chart. */
const VALUES = {
  requests: (point) => [point.requests_per_second],
  errors: (point) => [point.errors_per_second],
  latency: (point) => point.latency_us && [point.latency_us[1][1]],
  clients: (point) => [point.clients],
  memory: (point) => [point.resident_bytes],
  processor: (point) => [point.processor_percent],
  ...Object.fromEntries(["p50", "p99", "p999"].map((id, index) =>
    [id, ({ latency_us: latency }) => latency && [latency[index][0], latency[index][1] - latency[index][0]]])),
};

let readAt = 0;
let hasBegun = false;

const isWanted = () => byId("range").value === "hour";

/** Applies the selected time range. `request` reads a path of the proxy. */
export async function showRange(lines, request) {
  if (!hasBegun) {
    // The charts begin with what the proxy has seen before the page was opened.
    const { period_seconds: seconds, points } = await request("/keyway/history");
    hasBegun = true;
    for (const point of points.flatMap((one) => Array(seconds).fill(one))) {
      for (const id in lines) lines[id].push(VALUES[id](point));
    }
  }
  if (!isWanted()) {
    readAt = 0;
    for (const id in lines) lines[id].showHistory(null);
    return;
  }
  if (Date.now() - readAt < REFRESH_MS) return;
  readAt = Date.now();
  const { period_seconds: seconds, points } = await request("/keyway/history");
  for (const id in lines) lines[id].showHistory(points.map(VALUES[id]), seconds);
}
