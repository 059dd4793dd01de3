// The first cards of the page: how full the product is, and what runs on each machine.

import { forecast, meter } from "./capacity.js";
import { address, badge, cell, element, labelled, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, plural } from "./texts.js";

/** @typedef {import("./product.js").Product} Product */
/** @typedef {import("./product.js").Server} Server */

/**
 * The machine of an address, by the rule of `machine_of` in `core/routing`.
 * @param {string} addr
 */
function machineOf(addr) {
  const host = addr.replace(/^\w+:\/\//, "").replace(/:\d+$/, "").replace(/[[\]]/g, "").toLowerCase();
  return addr.startsWith("/") || ["127.0.0.1", "::1"].includes(host) ? "localhost" : host;
}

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
  showTile("capacity", up.length > 0 ? numbers.bytes(sum(up, "memory")) : "–", `${limit}, ${numbers.count(sum(up, "keys"))} keys${missing}`);

  const share = (/** @type {Server} */ { memory, memory_max: max }) => memory / max;
  const [fullest] = limited.sort((a, b) => share(b) - share(a));
  if (fullest) showTile("fullest", `${Math.floor(100 * share(fullest))} %`, `group ${fullest.id}, ${forecast(fullest)}`, meter(share(fullest)));
  else showTile("fullest", "–", up.length > 0 ? "no primary has a maxmemory" : "unknown");

  const online = proxies.filter(({ error }) => !error);
  showTile("requests", numbers.rate(sum(online, "ops")), `${plural(sum(online, "clients"), "client")} on ${plural(online.length, "proxy")}`);

  const servers = groups.flatMap((group) => group.servers.map((server, place) => ({ ...server, role: place === 0 ? "primary" : "replica" })));
  const all = [...servers, ...proxies.map((proxy) => ({ ...proxy, role: "proxy" }))];
  /** @type {Map<string, typeof all>} */
  const machines = new Map();
  for (const one of all) machines.set(machineOf(one.addr), [...machines.get(machineOf(one.addr)) ?? [], one]);
  showChildren(fixed("machines"), [...machines].sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true })).map(([name, processes]) => machineRow(name, processes)));
}

/**
 * @param {string} name
 * @param {{ role: string, error: ?string, memory: number }[]} processes
 */
function machineRow(name, processes) {
  const down = processes.filter(({ error }) => error).length;
  const state = down === 0 ? badge("up", "good") : down === processes.length ? badge("✕ down", "bad") : badge(`▲ ${down} down`, "warn");
  const counts = ["primary", "replica", "proxy"].map((role) => /** @type {const} */ ([processes.filter((one) => one.role === role).length, role]));
  const roles = counts.filter(([count]) => count > 0).map(([count, role]) => plural(count, role)).join(", ");
  return element("tr", labelled("State", state), address(name), labelled("Runs", roles), cell("Memory", down > 0 ? "–" : numbers.bytes(sum(processes, "memory"))));
}
