// The groups as cards. Their titles can be dragged to another card to migrate slots.

import { groupColor } from "./charts.js";
import { badge, byId, button, element, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { slotNumbers } from "./ranges.js";

export function showGroups({ groups }) {
  showChildren(byId("groups"), groups.map(groupCard));
}

/** An element with a class. */
function part(name, className, ...children) {
  return Object.assign(element(name, ...children), { className });
}

function groupCard(group) {
  const { id, servers } = group;
  const items = servers.map((server, place) => serverItem(server, place, id));
  const list = items.length > 0 ? element("ul", ...items) : part("p", "empty", "No servers");
  const made = part("article", "group", groupTitle(group), list, groupButtons(group));
  made.dataset.group = id;
  made.ariaLabel = `Group ${id}`;
  made.style.borderTopColor = groupColor(id - 1);
  return made;
}

function groupTitle({ id, slots, is_promoting: isPromoting }) {
  const count = slotNumbers(slots).length;
  const name = part("h3", "handle", `Group ${id}`);
  if (count > 0) {
    name.draggable = true;
    name.title = "Drag to another group to migrate slots";
  }
  const details = `${count === 1 ? "1 slot" : `${count} slots`}${isPromoting ? ", promoting a replica" : ""}`;
  return part("div", "line", name, part("span", "hint", details));
}

function groupButtons({ id, slots, servers }) {
  const made = part("div", "actions");
  if (slots !== "") made.append(button("Migrate slots", "migrate", { group: id }));
  made.append(button(servers.length > 0 ? "Add replica" : "Add server", "add-replica", { group: id }));
  if (slots === "" && servers.length === 0) made.append(button("Remove group", "remove-group", { group: id }));
  return made;
}

/** What is wrong with the role of a server, if anything. */
function wrongRole({ error, role }, isPrimary) {
  if (error || !role || (role === "master") === isPrimary) return null;
  return isPrimary ? "It replicates another server: synchronize it" : "It does not replicate the primary: synchronize it";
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

function serverItem(server, place, group) {
  const { addr, error } = server;
  const isPrimary = place === 0;
  const wrong = wrongRole(server, isPrimary);
  const name = isPrimary ? "primary" : "replica";
  const state = error ? badge(`✕ ${name} down`, "bad") : badge(wrong ? `▲ ${name}` : name, wrong ? "warn" : "good");
  const lag = behind(server, isPrimary);
  const actions = part("span", "actions");
  if (!isPrimary) actions.append(button("Promote", "promote", { group, addr }));
  if (wrong || lag === "not connected") actions.append(button("Synchronize", "synchronize", { addr }));
  actions.append(button("Remove", "remove-server", { group, addr }));
  const item = element("li", part("div", "line", state, part("span", "address", addr), actions));
  if (error || wrong) item.append(part("p", "failure", error ?? wrong));
  if (error) item.dataset.kind = "bad";
  else item.append(serverFacts(server, lag));
  item.dataset.addr = addr;
  return item;
}
