// How full the primary of a group is, and when it reaches its limit.

import { element } from "./elements.js";
import * as numbers from "./numbers.js";
import { part } from "./texts.js";

/** The growth of some minutes says nothing about a later time. */
const FORECAST_MS_MAX = 30 * 86_400_000;

/** @param {import("./product.js").Server} primary */
export function forecast({ memory, memory_max: limit, memory_growth: growth }) {
  if (memory >= limit) return "at its limit";
  if (growth == null) return "growth unknown";
  const ms = ((limit - memory) / growth) * 1000;
  return ms < FORECAST_MS_MAX ? `full in about ${numbers.span(ms)}` : "hardly growing";
}

/** @param {number} share the used part of a memory */
export const meter = (share) => Object.assign(element("meter"), { low: 0.75, high: 0.9, optimum: 0, value: share, ariaLabel: "Used memory" });

/** @param {import("./product.js").Server} primary */
export function fullness(primary) {
  const { error, memory, memory_max: limit } = primary;
  if (error || !limit) return part("div", "fullness hint", `Fullness unknown${error ? "" : ": the primary has no maxmemory"}`);
  return part("div", "fullness", meter(memory / limit), `${Math.floor((100 * memory) / limit)} %, ${forecast(primary)}`);
}
