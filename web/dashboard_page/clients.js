// Who causes the load: by user and by client name, over all proxies. They only count while this card is shown.

import { address, cell, element, emptyRow, sentence, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, withCode, withoutProxies } from "./texts.js";
import { whileShown } from "./views.js";

/**
 * @typedef {object} Load
 * @property {string} name
 * @property {number} connections
 * @property {number} requests_per_second
 * @property {number} errors_per_second
 * @property {number} bytes_in_per_second
 * @property {number} bytes_out_per_second
 */

/** @typedef {{ users: Load[], names: Load[], missing_proxies: string[] }} Report */

const PAUSE_MS = 1000;
const COLUMNS = 6;

/** @param {Load} load */
function rowOf(load) {
  const perSecond = (/** @type {number} */ bytes) => `${numbers.bytes(bytes)}/s`;
  const errors = cell("Errors", numbers.rate(load.errors_per_second));
  errors.classList.toggle("failing", load.errors_per_second > 0);
  return element("tr", address(load.name), cell("Requests", numbers.rate(load.requests_per_second)), errors,
    cell("Sends", perSecond(load.bytes_in_per_second)), cell("Receives", perSecond(load.bytes_out_per_second)),
    cell("Connections", numbers.count(load.connections)));
}

/**
 * @param {?Report} report
 * @param {string} state
 */
function show(report, state) {
  showChildren(fixed("clients-state"), [element("span", ...withCode(state))]);
  const empty = report && report.missing_proxies.length === 0 ? "No clients." : "Unknown.";
  for (const list of /** @type {const} */ (["users", "names"])) {
    const rows = report?.[list].map(rowOf) ?? [];
    showChildren(fixed(`clients-${list}`), rows.length > 0 ? rows : [emptyRow(COLUMNS, empty)]);
  }
}

export const showClients = whileShown(["clients-card"], PAUSE_MS, async (/** @type {import("./product.js").Request} */ request) => {
  try {
    const report = /** @type {Report} */ (await request("/api/keyway/clients"));
    show(report, withoutProxies(report.missing_proxies) || "Measured for one second at a time, on all proxies.");
  } catch (error) {
    show(null, sentence(/** @type {Error} */ (error).message));
  }
});
