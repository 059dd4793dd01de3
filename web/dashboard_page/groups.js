// The groups as cards. Their titles can be dragged to another card to migrate slots.

import { fullness } from "./capacity.js";
import { groupColor } from "./charts.js";
import { badge, byId, button, element, showChildren, unbroken } from "./elements.js";
import * as numbers from "./numbers.js";
import { sizeOf } from "./product.js";
import { part, plural, withCode } from "./texts.js";
import { nearScreen, trendsPlace } from "./trends.js";

/** The fields of a server that change all the time. */
const FIGURES = new Set(["keys", "memory", "memory_growth", "ops", "clients", "lag"]);

export function showGroups({ groups }) {
  const canMigrate = groups.length > 1 && "mayChange" in document.body.dataset;
  byId("drag-hint").hidden = !canMigrate;
  const near = new Set(nearScreen(".group"));
  showChildren(byId("groups"), groups.map((group, place) => {
    // With hundreds of groups, the figures of cards far from the screen are not worth an update.
    const shown = byId("groups").children[place];
    const state = JSON.stringify([canMigrate, group], (name, value) => (FIGURES.has(name) ? undefined : value));
    if (shown?.dataset.state === state && !near.has(shown)) return shown;
    const card = groupCard(group, canMigrate);
    card.dataset.state = state;
    return card;
  }));
}

function groupCard(group, canMigrate) {
  const { id, servers } = group;
  const items = servers.map((server, place) => serverItem(server, place, group));
  const content = items.length > 0 ? [fullness(servers[0]), element("ul", ...items), trendsPlace(id)] : [part("p", "empty", "No servers")];
  const made = part("article", "group", groupTitle(group, canMigrate), ...content, groupButtons(group, canMigrate));
  made.dataset.group = id;
  made.ariaLabel = `Group ${id}`;
  made.style.borderTopColor = groupColor(id - 1);
  return made;
}

function groupTitle(group, canMigrate) {
  const { id, servers, is_promoting: isPromoting, is_draining: isDraining } = group;
  const count = sizeOf(group);
  const name = part("h3", "handle", `Group ${id}`);
  if (canMigrate && count > 0 && !isDraining) {
    name.draggable = true;
    name.title = "Drag to another group to migrate slots";
  }
  const made = part("div", "line", name, part("span", "hint", `${plural(count, "slot")}${isPromoting ? ", promoting a replica" : ""}`));
  if (isDraining) made.append(badge("draining", "warn"));
  else if (count > 0 && servers.length === 1) made.append(badge("no replica", "warn"));
  const removal = isDraining ? button("Keep", "cancel-drain", { group: id }) : button("Remove", "remove-group", { group: id });
  if (!isPromoting) made.append(part("span", "actions", removal));
  return made;
}

function groupButtons({ id, slots, servers, is_promoting: isPromoting, is_draining: isDraining }, canMigrate) {
  const made = part("div", "actions");
  const add = (isPossible, text, action) => isPossible && !isPromoting && made.append(button(text, action, { group: id }));
  add(canMigrate && slots !== "" && !isDraining, "Migrate slots", "migrate");
  add(true, servers.length > 0 ? "Add replica" : "Add server", "add-replica");
  add(servers.length > 1, "Replica reads", "replica-reads");
  add(servers.length > 0, "Drill", "drill");
  return made;
}

/** What is wrong with the role of a server, if anything. */
function wrongRole({ error, role }, isPrimary) {
  if (error || !role || (role === "master") === isPrimary) return null;
  return isPrimary ? "It replicates another server" : "It does not replicate the primary";
}

/** How far a replica is behind its primary. */
function behind({ error, lag, sync }, isPrimary) {
  if (isPrimary || error) return "–";
  if (sync === "pending" || sync === "syncing") return "copying";
  return lag == null ? "not connected" : numbers.bytes(lag);
}

/** The numbers of a server that answers. */
function serverFacts({ version, keys, memory, memory_max: limit, ops }, lag) {
  const used = limit > 0 ? `${numbers.bytes(memory)} of ${numbers.bytes(limit)}` : numbers.bytes(memory);
  const facts = { Keys: numbers.count(keys), Memory: used, Requests: numbers.rate(ops), Behind: lag, Version: version || "–" };
  return element("dl", ...Object.entries(facts).map(([label, text]) => {
    const value = element("dd", text);
    value.dataset.label = label;
    return element("div", element("dt", label), value);
  }));
}

/** The buttons of a server. Orders that the dashboard would refuse have none. */
function serverButtons(server, isPrimary, needsSync, { id, slots, servers, is_promoting: isPromoting }) {
  const { addr, error, sync, is_in_maintenance: isInMaintenance } = server;
  const made = part("span", "actions");
  const add = (isPossible, text, action) => isPossible && !isPromoting && made.append(button(text, action, { group: id, addr }));
  add(!isPrimary && !error, "Promote", "promote");
  add(needsSync && sync !== "pending", "Synchronize", "synchronize");
  add(servers.length > 1 && !error && !isInMaintenance, "Maintenance", "maintain");
  add(!isPrimary || (servers.length === 1 && slots === ""), "Remove", "remove-server");
  return made;
}

function serverItem(server, place, group) {
  const { addr, error, serves_reads: servesReads, is_in_maintenance: isInMaintenance } = server;
  const isPrimary = place === 0;
  const wrong = isInMaintenance ? null : wrongRole(server, isPrimary);
  const name = isPrimary ? "primary" : "replica";
  const isDown = error && (isPrimary || !isInMaintenance);
  const state = isDown ? badge(`✕ ${name} down`, "bad") : badge(wrong ? `▲ ${name}` : name, wrong ? "warn" : error ? "" : "good");
  const lag = behind(server, isPrimary);
  const line = part("div", "line", state, part("span", "address", ...unbroken(addr)));
  if (isInMaintenance) line.append(badge("in maintenance", "warn"));
  else if (servesReads && !isPrimary) line.append(part("span", "hint", "serves reads"));
  line.append(serverButtons(server, isPrimary, wrong || lag === "not connected", group));
  const item = element("li", line);
  if (isDown || wrong) item.append(part("p", "failure", ...withCode(error ?? wrong)));
  if (isDown) item.dataset.kind = "bad";
  if (!error) item.append(serverFacts(server, lag));
  item.dataset.addr = addr;
  return item;
}
