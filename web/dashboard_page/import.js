// The progress of an import.

import * as numbers from "./numbers.js";
import { fixed, withCode } from "./texts.js";

/**
 * @typedef {object} Import
 * @property {string[]} given
 * @property {[string, "replication" | "tracking" | "none"][]} sources
 * @property {"connecting" | "copying" | "following" | "verifying" | "finishing"} phase
 * @property {number} keys
 * @property {number} keys_total
 * @property {?number} seconds_left
 * @property {?number} lag_ms
 */

const PHASES = {
  connecting: "Examining the sources",
  copying: "Copying all keys",
  following: "Following the changes. Stop the writers of the sources, then run `keyway admin import finish`",
  verifying: "Comparing all keys",
  finishing: "Taking the last changes",
};

const FEEDS = { replication: "as a replica", tracking: "by client tracking", none: "not followed" };

/** @param {Import | undefined} running */
export function showImport(running) {
  fixed("import-card").hidden = !running;
  if (!running) return;
  const { given, sources, phase, keys, keys_total: total, seconds_left: left, lag_ms: lag } = running;
  fixed("import-phase").replaceChildren(...withCode(`${PHASES[phase]}.`));
  fixed("import-sources").textContent = (sources.length > 0 ? sources.map(([addr, feed]) => `${addr} (${FEEDS[feed]})`) : given).join(", ");
  const [bar, isCounting] = [/** @type {HTMLProgressElement} */ (fixed("import-progress")), phase !== "following" && phase !== "connecting"];
  bar.max = Math.max(total, 1);
  bar.value = phase === "following" ? bar.max : keys;
  fixed("import-keys").textContent = isCounting ? `${numbers.count(keys)} of about ${numbers.count(total)}` : "–";
  fixed("import-lag").textContent = lag === null ? "–" : `${(lag / 1000).toFixed(1)} s`;
  fixed("import-left").textContent = left === null ? "–" : numbers.span(left * 1000);
}
