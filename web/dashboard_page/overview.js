// The tiles of the overview: how full and how busy the product is.

import { forecast, meter } from "./capacity.js";
import { element, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, plural } from "./texts.js";

/** @typedef {import("./product.js").Product} Product */
/** @typedef {import("./product.js").Server} Server */

/**
 * @template {string} F
 * @param {Record<F, number>[]} all
 * @param {F} field
 */
const sum = (all, field) => all.reduce((total, one) => total + one[field], 0);

/**
 * @param {string} id
 * @param {string} number
 * @param {...(Node | string)} details
 */
function showTile(id, number, ...details) {
  fixed(`${id}-number`).textContent = number;
  showChildren(fixed(`${id}-detail`), [element("span", ...details)]);
}

/** @param {Product} product */
export function showOverview({ groups, proxies }) {
  const primaries = groups.flatMap(({ id, servers }) => servers.slice(0, 1).map((primary) => ({ ...primary, id })));
  const up = primaries.filter(({ error }) => !error);
  const missing = up.length < primaries.length ? `; unknown for ${plural(primaries.length - up.length, "group")}` : "";
  const limited = up.filter(({ memory_max: limit }) => limit > 0);
  const limit = limited.length > 0 && limited.length === up.length ? `of ${numbers.bytes(sum(up, "memory_max"))}` : "used";
  showTile("capacity", up.length > 0 ? numbers.bytes(sum(up, "memory")) : "–", `${limit}, ${numbers.count(sum(up, "keys"))} ${sum(up, "keys") === 1 ? "key" : "keys"}${missing}`);

  const share = (/** @type {Server} */ { memory, memory_max: max }) => memory / max;
  const [fullest] = limited.sort((a, b) => share(b) - share(a));
  if (fullest) showTile("fullest", `${Math.floor(100 * share(fullest))} %`, `group ${fullest.id}, ${forecast(fullest)}`, meter(share(fullest)));
  else showTile("fullest", "–", up.length > 0 ? "no primary has a maxmemory" : "unknown");

  const online = proxies.filter(({ error }) => !error);
  showTile("requests", numbers.rate(sum(online, "ops")), `${plural(sum(online, "clients"), "client")} on ${plural(online.length, "proxy")}`);
}
