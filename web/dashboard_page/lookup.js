// Looks up one key. `KeyReport` in `control/admin_api/src/servers.rs` describes the fields; none has the value.

import { element, sentence, unbroken } from "./elements.js";
import * as numbers from "./numbers.js";
import { factRow, fixed, moment, withCode } from "./texts.js";

/**
 * @typedef {{ server: string, type: string, bytes: ?number, ttl_ms: ?number }} StoredKey
 * @typedef {{ key: string, slot: number, rule?: string, state: string, group?: number, primary?: string, migrating_from?: string, replicas: string[] }} Location
 * @typedef {Location & { stored: ?StoredKey, unknown_because: ?string }} Report
 */

/** The last moment that a `Date` can have. A server accepts later deadlines. */
const TIME_MAX_MS = 8.64e15;

/** Counts lookups, so that a late response is ignored. */
let lookups = 0;

/** @param {import("./product.js").Request} request */
export function startLookup(request) {
  fixed("lookup").addEventListener("submit", async (event) => {
    event.preventDefault();
    const valueOf = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (fixed(id)).value;
    const query = new URLSearchParams({ key: valueOf("lookup-key"), database: valueOf("lookup-database") || "0" });
    const number = (lookups += 1);
    fixed("lookup-result").replaceChildren();
    const rows = await request(`/api/keyway/find?${query}`).then(
      (report) => rowsOf(/** @type {Report} */ (report)),
      (error) => [factRow("No answer", ...withCode(sentence(error.message)))]);
    if (number === lookups) fixed("lookup-result").replaceChildren(...rows);
  });
}

/** @param {Report} report */
function rowsOf({ key, slot, rule, state, group, primary, migrating_from: source, replicas, stored, unknown_because: reason }) {
  const rows = [factRow("Key", element("code", key))];
  if (stored) {
    rows.push(factRow("Type", stored.type));
    rows.push(factRow("Size", stored.bytes == null ? "unknown" : `about ${numbers.bytes(stored.bytes)}`));
    rows.push(factRow("Expires", ...deadline(stored.ttl_ms)));
  } else {
    rows.push(factRow("Exists", ...withCode(reason ? `unknown: ${reason}` : "no")));
  }
  rows.push(factRow("Slot", `${slot}${state === "normal" ? "" : `, ${state}`}`));
  rows.push(factRow("Rule", rule ? element("code", rule) : "none: its name or its hash tag decides the slot"));
  rows.push(factRow("Server", ...unbroken(primary ? `${primary}, the primary of group ${group}` : "none")));
  if (source) rows.push(factRow("Migrating from", ...unbroken(source)));
  if (stored && stored.server !== primary) rows.push(factRow("Stored on", ...unbroken(stored.server)));
  if (replicas.length > 0) rows.push(factRow("Replicas", ...unbroken(replicas.join(", "))));
  return rows;
}

/** @param {?number} ttl in milliseconds */
function deadline(ttl) {
  if (ttl == null) return ["never"];
  const time = Date.now() + ttl;
  return time > TIME_MAX_MS ? [`in ${numbers.span(ttl)}`] : [`in ${numbers.span(ttl)}, at `, moment(time / 1000)];
}
