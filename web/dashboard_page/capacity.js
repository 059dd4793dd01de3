// How full the primary of a group is, and when it reaches its limit.

import { element } from "./elements.js";
import * as numbers from "./numbers.js";
import { part } from "./texts.js";
import { memoryHistory } from "./trends.js";

/** The growth is that of the last quarter of an hour, and needs a minute of points. */
const POINTS_MAX = 90;
const POINTS_MIN = 6;

/** So few points say nothing about a later time. */
const FORECAST_MS_MAX = 30 * 86_400_000;

/**
 * The median slope between nearby points, so that the step of a short migration does not count as growth.
 * @param {(?number)[]} values
 */
function growthPerPoint(values) {
  const points = values.slice(-POINTS_MAX).flatMap((value, place) => (value == null ? [] : [[place, value]]));
  const slopes = points.slice(POINTS_MIN / 2).map(([place, value], at) => (value - points[at][1]) / (place - points[at][0]));
  return points.length < POINTS_MIN ? null : slopes.sort((a, b) => a - b)[slopes.length >> 1];
}

/**
 * @param {number} room in bytes
 * @param {{ values: (?number)[], seconds: number }} history
 */
export function forecast(room, { values, seconds }) {
  if (room <= 0) return "at its limit";
  const growth = growthPerPoint(values);
  if (growth == null) return "growth unknown";
  const ms = (room / growth) * seconds * 1000;
  return growth > 0 && ms < FORECAST_MS_MAX ? `full in about ${numbers.span(ms)}` : "hardly growing";
}

/**
 * @param {number} group
 * @param {{ error: ?string, memory: number, memory_max: number }} primary
 */
export function fullness(group, { error, memory, memory_max: limit }) {
  if (error || !limit) return part("div", "fullness hint", `Fullness unknown${error ? "" : ": the primary has no maxmemory"}`);
  const bar = Object.assign(element("meter"), { low: 0.75, high: 0.9, optimum: 0, value: memory / limit, ariaLabel: "Used memory" });
  return part("div", "fullness", bar, `${Math.floor((100 * memory) / limit)} %, ${forecast(limit - memory, memoryHistory(group))}`);
}
