// The dialogs for the upkeep of groups and servers, and for the remedies of problems.

import { allowed, ask, field, inform, input, select, value } from "./dialog.js";
import { sentence } from "./elements.js";
import { SLOTS, sizeOf, targetsFor } from "./product.js";
import { slotNumbers } from "./ranges.js";
import { plural } from "./texts.js";

/** @typedef {import("./product.js").Product} Product */
/** @typedef {import("./product.js").Group} Group */
/** @typedef {import("./product.js").Order} Order */

/** Slots and ranges of slots, separated by commas. */
const SLOT_LIST = /^\d{1,4}(-\d{1,4})?(,\d{1,4}(-\d{1,4})?)*$/;

/**
 * The slots in a text such as `0-99, 200`. None if the text is invalid.
 * @param {string} text
 * @returns {number[]}
 */
function parseSlots(text) {
  const list = text.replace(/\s*([,-])\s*/g, "$1");
  const isValid = (/** @type {string} */ range) => {
    const [first, last = first] = range.split("-").map(Number);
    return first <= last && last < SLOTS;
  };
  return SLOT_LIST.test(list) && list.split(",").every(isValid) ? [...new Set(slotNumbers(list))] : [];
}

/**
 * @param {Product} product
 * @param {Group} group
 */
export function removeGroup(product, group) {
  const { id, servers } = group;
  const title = `Remove group ${id}`;
  const targets = targetsFor(product, id);
  if (servers.length === 0) {
    return ask({ title, confirm: "Remove", effect: () => "The group has no servers.", order: () => ({ order: "remove_group", group: id }) });
  }
  const size = sizeOf(group);
  if (size > 0 && targets.length === 0) return inform(`Group ${id} cannot be removed`, "No other group can take its slots. Add a server first.");
  if (size > 0 && servers[0].error) {
    return inform(`Group ${id} cannot be removed`, "Its primary does not answer, so its keys cannot migrate. Start it, or promote a replica.");
  }
  if (product.migrations.some(({ target }) => target === id)) {
    return inform(`Group ${id} cannot be removed`, "Slots are migrating to it. Wait for this migration, or cancel it.");
  }
  const first = size === 0
    ? "The group has no slots."
    : `Its ${plural(size, "slot")} migrate to ${targets.length === 1 ? `group ${targets[0].id}` : "the other groups"} while clients use all keys.`;
  return ask({
    title,
    confirm: size === 0 ? "Remove" : "Drain and remove",
    effect: () => `${first} Then the group and its ${plural(servers.length, "server")} leave the product. No server is stopped.`,
    order: () => ({ order: "drain_group", group: id, allow: allowed() }),
  });
}

/**
 * @param {Product} product
 * @param {Group} [target]
 */
export function assign(product, target) {
  const groups = product.groups.filter((group) => group.servers.length > 0 && !group.is_draining);
  /** @type {[number, string][]} */
  const options = groups.map(({ id, servers }) => [id, `Group ${id}, ${servers[0].addr}`]);
  const slots = () => parseSlots(value("slots"));
  ask({
    title: "Assign slots",
    confirm: "Assign",
    fields: [
      field("Slots, such as 0-99,200", input("slots", "text", product.offline)),
      field("To", select("target", [...options, [0, "No group: offline"]], (target ?? groups[0])?.id ?? 0)),
    ],
    effect: () => {
      if (slots().length === 0) return `Enter slots from 0 to ${SLOTS - 1}.`;
      const count = plural(slots().length, "slot");
      if (value("target") === "0") return `Requests to ${count} fail until you assign them again. No key is deleted.`;
      return `Group ${value("target")} serves ${count} at once. No key moves: clients only find the keys that this group already has. `
        + "To move keys, migrate the slots instead.";
    },
    order: () => {
      if (slots().length === 0) throw new Error(`the slots must be numbers or ranges from 0 to ${SLOTS - 1}, separated by commas`);
      return { order: "assign", slots: slots().map((slot) => [slot, Number(value("target"))]) };
    },
  });
}

/**
 * @param {Group} group
 * @param {string} addr
 */
export function maintain({ id, servers }, addr) {
  const title = `Maintenance of ${addr}`;
  const isPrimary = servers[0].addr === addr;
  const other = servers.find((server) => server.is_in_maintenance && server.addr !== addr);
  if (other) return inform(title, `${other.addr} of group ${id} is in maintenance. Restart it first.`);
  if (isPrimary && servers.slice(1).every((server) => server.error)) {
    return inform(title, `Group ${id} has no replica that could take over. Add a replica first.`);
  }
  const first = isPrimary ? "A replica is promoted first, and no write is lost. " : "";
  return ask({
    title,
    confirm: "Take out of use",
    effect: () => `${first}Proxies stop using the server, so that you can restart it. After its restart, it is used again as a replica.`,
    order: () => ({ order: "maintain", addr }),
  });
}

/** @param {Group} group */
export function replicaReads({ id, servers }) {
  const replicas = servers.slice(1);
  /** @type {[string, string][]} */
  const single = replicas.length > 1 ? replicas.map(({ addr }) => [addr, addr]) : [];
  ask({
    title: "Reads from replicas",
    confirm: "Apply",
    fields: [
      field("Reads", select("reads", [["on", "on"], ["off", "off"]], replicas.some((server) => server.serves_reads) ? "off" : "on")),
      field("For", select("scope", [["group", `group ${id}`], ...single, ["all", "all groups"]], "group")),
    ],
    effect: () => (value("reads") === "on"
      ? "Proxies also read from replicas, the nearest first. A client may not see its own last writes."
      : "Proxies stop reading from these replicas."),
    order: () => ({
      order: "set_replica_reads",
      group: value("scope") === "all" ? null : id,
      addr: ["group", "all"].includes(value("scope")) ? null : value("scope"),
      is_enabled: value("reads") === "on",
    }),
  });
}

/**
 * A drill changes nothing, so it needs no confirmation.
 * @param {Group} group
 * @param {(order: Order) => Promise<string>} send
 */
export async function drill({ id }, send) {
  const lines = (await send({ order: "drill", group: id })).split("\n");
  const shown = lines.map((line) => (line.startsWith("- ") ? `• ${line.slice(2)}` : line.charAt(0).toUpperCase() + line.slice(1)));
  inform(`Failover drill of group ${id}`, shown.join("\n"));
}

/**
 * @param {string} text the problem
 * @param {string} label
 * @param {Order} order
 */
export function remedy(text, label, order) {
  const isMigration = ["migrate", "migrate_some", "drain_group"].includes(order.order);
  const accepted = () => Object.fromEntries(Object.entries(allowed()).filter(([, isAllowed]) => isAllowed));
  ask({
    title: label,
    confirm: "Continue",
    effect: () => sentence(text) + (order.order === "remove_proxy" ? "\nIf its process still runs, writes can be lost." : ""),
    order: () => (isMigration ? { ...order, allow: { .../** @type {object} */ (order.allow), ...accepted() } } : order),
  });
}
