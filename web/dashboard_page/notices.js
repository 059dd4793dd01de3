// What needs attention: problems, warnings and recent failovers, and whether failover is on.

import { button, element, sentence, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { problemsOf } from "./product.js";
import { fixed, moment, part, plural, withCode } from "./texts.js";

/** @typedef {import("./product.js").Product} Product */
/** @typedef {import("./product.js").Problem} Problem */
/** @typedef {import("./product.js").Failover} Failover */

/** The number of items in a list before the user expands it. */
const SHOWN_MAX = { incidents: 3, failovers: 3, problems: 6, warnings: 3 };

/** For how long a failover has a banner, unless the user dismisses it. */
const BANNER_SECONDS = 24 * 3600;

const DISMISSED_KEY = "keyway-dismissed-failovers";
const DISMISSED_MAX = 200;

/** The text, the colour and the explanation for each value of the setting `failover`. @type {Record<string, string[]>} */
const MODES = {
  on: ["Failover on", "good", "The dashboard replaces a dead primary with its best replica."],
  advise: ["Failover manual", "", "The dashboard reports a dead primary and its best replica. An operator promotes it."],
  off: ["Failover off", "", "No dead primary is replaced."],
  sentinels: ["Failover by Sentinels", "good", "The Sentinels replace dead primaries."],
};

/** The labels and dialogs for the kinds of problems whose remedy needs a choice of the operator. */
const DIALOGS = new Map([
  ["no_replica", ["Add replica", "add-replica"]],
  ["keys_without_slots", ["Assign slots", "assign"]],
]);

/** The remedies that remove something, or can delete or hide keys. A promotion can, too, unless the dashboard has chosen its replica. */
const LOSING_ORDERS = ["assign", "synchronize", "delete_stray_keys", "allow_eviction", "remove_proxy", "remove_server", "remove_sentinel", "promote"];

/** The ids of the lists that show all their items. @type {Set<string>} */
const expanded = new Set();

let dismissed = readDismissed();

/**
 * Whether requests fail or data is lost.
 * @param {Problem} problem
 */
const isOutage = ({ kind, text }) => ["lost_primary", "lost_data"].includes(kind) || /not (be )?served|refuses writes/.test(text);

/**
 * The text and the colour for the state of the whole product.
 * @param {Product} product
 */
export function statusOf(product) {
  const { durability = "off" } = product;
  Object.assign(fixed("durability"), { textContent: `Durability ${durability}`, hidden: durability === "off" });
  const all = problemsOf(product);
  const problems = all.filter((problem) => !problem.is_warning);
  const [incident, ...others] = product.incidents ?? [];
  if (incident) {
    const title = others.length > 0 ? `${others.length + 1} machines are down` : incident.title;
    const isBad = problems.some(isOutage) || [incident, ...others].some((one) => one.is_outage);
    return isBad ? [`✕ ${title}`, "bad"] : [`▲ ${title}`, "warn"];
  }
  if (problems.some(isOutage)) return [`✕ ${plural(problems.length, "problem")}`, "bad"];
  if (problems.length > 0) return [`▲ ${plural(problems.length, "problem")}`, "warn"];
  if (product.groups.length === 0) return ["No servers", ""];
  return all.length > 0 ? [`● Serving, ${plural(all.length, "warning")}`, "warn"] : ["● Healthy", "good"];
}

/** @param {Product} product */
export function showNotices(product) {
  const [text = "", kind = "", explanation = ""] = MODES[product.sentinels.length > 0 ? "sentinels" : product.failover ?? ""] ?? [];
  Object.assign(fixed("failover"), { textContent: text, title: explanation, hidden: text === "" }).dataset.kind = kind;
  const all = problemsOf(product);
  const itemOf = (/** @type {Problem} */ problem) => problemItem(problem, (product.silent_primaries ?? []).map(({ replica }) => replica));
  const incidents = product.incidents ?? [];
  showList("incidents", incidents, (incident) => incidentItem(incident, incident.problems.map((place) => itemOf(all[place]))));
  const explained = new Set(incidents.flatMap((incident) => incident.problems));
  const others = all.filter((_, place) => !explained.has(place));
  showList("problems", others.filter((problem) => !problem.is_warning), itemOf);
  showList("warnings", others.filter((problem) => problem.is_warning), itemOf);
  const isNew = (/** @type {Failover} */ one) => Date.now() / 1000 - one.time < BANNER_SECONDS && !dismissed.includes(keyOf(one));
  showList("failovers", (product.failovers ?? []).filter(isNew), failoverItem);
}

/**
 * Only changed parts are replaced, because screen readers announce every replacement.
 * @template T
 * @param {keyof typeof SHOWN_MAX} id
 * @param {T[]} entries
 * @param {(entry: T) => HTMLElement} itemOf
 */
function showList(id, entries, itemOf) {
  const items = (expanded.has(id) ? entries : entries.slice(0, SHOWN_MAX[id])).map(itemOf);
  if (entries.length > SHOWN_MAX[id]) {
    const text = expanded.has(id) ? "Show fewer" : `Show all ${entries.length} ${id}`;
    items.push(part("li", "more", viewButton(text, { expand: id })));
  }
  fixed(id).hidden = entries.length === 0;
  showChildren(fixed(id), items);
}

/**
 * A button that only changes the view, so that viewers have it, too.
 * @param {string} text
 * @param {Record<string, string>} data
 */
function viewButton(text, data) {
  const made = Object.assign(element("button", text), { type: "button" });
  Object.assign(made.dataset, data);
  return made;
}

/**
 * @param {import("./product.js").Incident} incident
 * @param {HTMLElement[]} consequences
 */
function incidentItem({ title, effect, advice, is_outage: isBad }, consequences) {
  const line = (/** @type {string} */ label, /** @type {string} */ text) => element("p", element("strong", label), sentence(text));
  const item = element("li", element("strong", ...withCode(title)), line("Clients: ", effect), line("What to do: ", advice), element("ul", ...consequences));
  item.dataset.kind = isBad ? "bad" : "warn";
  return item;
}

/**
 * @param {Problem} problem
 * @param {unknown[]} successors the replicas that should take over
 */
function problemItem(problem, successors) {
  const item = element("li", element("span", ...withCode(sentence(problem.text))));
  item.dataset.kind = problem.is_warning ? "note" : isOutage(problem) ? "bad" : "warn";
  item.dataset.problem = problem.kind;
  const { kind, text, group, remedy, choices = [] } = problem;
  if (kind) item.append(Object.assign(element("a", "Explain"), { href: `/page/problems.html#${encodeURIComponent(kind)}`, target: "_blank", title: kind }));
  if (remedy) {
    const { order } = remedy;
    const isLosing = LOSING_ORDERS.includes(order.order) && !(order.order === "promote" && successors.includes(order.addr));
    item.append(remedyButton(text, remedy, isLosing));
  } else if (choices.length > 0) {
    item.append(...choices.map((choice) => remedyButton(text, choice, true)));
  } else if (DIALOGS.has(kind)) {
    const [label, action] = DIALOGS.get(kind) ?? [];
    item.append(button(label, action, group ? { group } : {}));
  }
  return item;
}

/**
 * @param {string} text the problem
 * @param {import("./product.js").Remedy} remedy
 * @param {boolean} isLosing whether it can delete or hide keys
 */
function remedyButton(text, remedy, isLosing) {
  const label = remedy.label.charAt(0).toUpperCase() + remedy.label.slice(1).replaceAll("`", "");
  const made = button(label, "remedy", { text, label, order: JSON.stringify(remedy.order) });
  made.classList.toggle("losing", isLosing);
  return made;
}

/** @param {Failover} failover */
function lossOf({ lost_bytes: bytes, is_loss_unknown: isUnknown }) {
  if (bytes > 0) return `Lost writes: ${isUnknown ? "at least " : ""}${numbers.bytes(bytes)}.`;
  return isUnknown ? "Writes may be lost; the amount is unknown." : "No write was lost.";
}

/**
 * A banner returns when the loss is corrected.
 * @param {Failover} failover
 */
const keyOf = ({ time, group, lost_bytes: bytes }) => `${time} ${group} ${bytes}`;

/** @param {Failover} failover */
function failoverItem(failover) {
  const { time, group, old, new: primary } = failover;
  const title = element("strong", `Failover of group ${group}, `, moment(time), ": ");
  const text = element("span", title, ...withCode(`${primary} has replaced ${old}. `), element("strong", lossOf(failover)));
  return element("li", text, viewButton("Dismiss", { dismiss: keyOf(failover) }));
}

/** @returns {string[]} */
function readDismissed() {
  try {
    return (localStorage.getItem(DISMISSED_KEY) ?? "").split(",");
  } catch {
    // The browser allows no storage.
    return [];
  }
}

/** @param {string} key */
function dismiss(key) {
  dismissed = [...dismissed, key].slice(-DISMISSED_MAX);
  try {
    localStorage.setItem(DISMISSED_KEY, dismissed.join(","));
  } catch {
    // Without storage, the banner returns with the next visit.
  }
}

/**
 * Connects the buttons that expand lists and dismiss banners.
 * @param {() => Product} productOf
 */
export function startNotices(productOf) {
  document.addEventListener("click", ({ target }) => {
    const { expand, dismiss: key } = target instanceof HTMLButtonElement ? target.dataset : /** @type {DOMStringMap} */ ({});
    if (expand && !expanded.delete(expand)) expanded.add(expand);
    if (key) dismiss(key);
    if (expand || key) showNotices(productOf());
  });
}
