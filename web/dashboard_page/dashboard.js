// The page of a dashboard: reads the state of the product once a second and shows it.
//
// `actions.js` has the dialogs that change the product.

import { startActions } from "./actions.js";
import { showActivity, showHotKeys, versionOf } from "./activity.js";
import { SlotMap, groupColor } from "./charts.js";
import { showClients } from "./clients.js";
import { showConnect, startConnect } from "./connect.js";
import { Unconfirmed } from "./dialog.js";
import { address, badge, button, byId, cell, element, emptyRow, labelled, showChildren, unbroken } from "./elements.js";
import { showEvents } from "./events.js";
import { showGroups } from "./groups.js";
import { showBackups } from "./backups.js";
import { showImport } from "./import.js";
import { addLoad, busiestSlots, loadColors, loadOf } from "./load.js";
import { startLookup } from "./lookup.js";
import { showMachines } from "./machines.js";
import { showMemory, startMemory } from "./memory.js";
import { showNotices, startNotices, statusOf } from "./notices.js";
import * as numbers from "./numbers.js";
import { showOverview } from "./overview.js";
import { showPlacement } from "./placement.js";
import { SLOTS, shownName } from "./product.js";
import { slotNumbers } from "./ranges.js";
import { showSafety, startSafety, updateSafety } from "./safety.js";
import { livePageLink, plural, withCode } from "./texts.js";
import { redrawTrends, showTrends } from "./trends.js";
import { startViews } from "./views.js";

const PERIOD_MS = 1000;
const TIMEOUT_MS = 4000;

// The status of refused requests. The body contains the cause.
const STATUS_REFUSED = 800;

const slotMap = new SlotMap(byId("slots"), SLOTS, showSlot);
let slots = [];
let product = null;
let timer = null;
let isLoading = false;
let updatedAt = null;

const showsLoad = () => byId("slot-colors").value === "load";
byId("slot-colors").addEventListener("change", () => update());
byId("history-scope").addEventListener("change", () => showTrends(product, request));

/** Sends a request. A refusal throws an error with its cause. */
async function request(path, body) {
  const options = body === undefined ? {} : { method: "POST", body: JSON.stringify(body) };
  const limit = body === undefined ? TIMEOUT_MS : 60_000;
  // Browsers refuse a relative path if the address of the page contains a user and a password.
  const response = await fetch(location.origin + path, { ...options, cache: "no-store", signal: AbortSignal.timeout(limit) });
  if (response.status === STATUS_REFUSED) {
    const { Cause: cause, Confirm: needsConfirmation } = await response.json();
    throw needsConfirmation ? new Unconfirmed(cause) : new Error(cause);
  }
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

async function update() {
  if (document.hidden || isLoading) return;
  isLoading = true;
  clearTimeout(timer);
  try {
    product = await request("/api/keyway/product");
    updatedAt = Date.now();
    // Without an answer, the map keeps its colours.
    if (showsLoad()) await request("/api/keyway/load").then((load) => addLoad({ ...load, uptime_ms: Date.now() }), () => {});
    show(product);
  } catch (error) {
    showLost(error.message);
  } finally {
    isLoading = false;
  }
  timer = setTimeout(update, PERIOD_MS);
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) clearTimeout(timer);
  else update();
});

/** Draws the map and the charts again with the current colours and size. */
function redraw() {
  slotMap.shownText = "";
  if (product) showSlots(product);
  redrawTrends();
}
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw);
addEventListener("resize", redraw);

function showLost(reason) {
  const since = updatedAt ? ` Last update: ${new Date(updatedAt).toLocaleTimeString()}.` : "";
  byId("lost").replaceChildren(...withCode(`No data: ${reason}.${since} Retrying every second.`));
  byId("lost").hidden = false;
  setState("lost", "✕ No data", "bad");
}

function setState(state, text, kind) {
  document.body.dataset.state = state;
  byId("status").textContent = text;
  byId("status").dataset.kind = kind;
  document.title = `${text} · ${(product && shownName(product)) || "Keyway"}`;
}

function show(product) {
  byId("lost").hidden = true;
  byId("product").textContent = shownName(product);
  const online = product.proxies.filter((proxy) => proxy.is_online);
  const ops = online.reduce((sum, proxy) => sum + proxy.ops, 0);
  const subtitle = `${plural(product.groups.length, "group")}, ${plural(product.proxies.length, "proxy")}, `
    + `${numbers.count(ops)} requests/s · dashboard ${product.leader}`
    + (product.dashboards?.length > 1 ? `, leader of ${product.dashboards.length}` : "");
  showChildren(byId("subtitle"), unbroken(subtitle));
  setState("shown", ...statusOf(product));
  showNotices(product);
  byId("welcome").hidden = product.groups.length > 0;
  for (const id of ["overview", "site", "lookup-card", "machines-card", "slots-card", "history-card", "groups-card", "memory-card", "placement-card"]) byId(id).hidden = product.groups.length === 0;
  byId("clients-card").hidden = product.proxies.length === 0;
  showOverview(product);
  showConnect(product);
  showSite();
  placeSlots(product);
  showImport(product.import);
  showBackups(product);
  showSlots(product);
  showMigrations(product);
  showGroups(product);
  showProxies(product);
  showPlacement(product);
  showSentinels(product.sentinels);
  showEvents(product.events);
  showTrends(product, request);
  showActivity(product, request);
  showMemory(request);
  askForView();
}

function showSite() {
  showSafety(product);
  showMachines(product);
}

/** Requests what only the current view needs. */
function askForView() {
  updateSafety(showSite);
  showHotKeys(request);
  showClients(request);
}

/** The map and the migrations come first while slots move. */
function placeSlots({ migrations, waiting }) {
  const next = byId(migrations.length > 0 || waiting ? "overview" : "activity-card");
  if (byId("migrations-card").nextElementSibling !== next) next.before(byId("slots-card"), byId("migrations-card"));
}

function showSlots({ groups, offline, migrations, waiting }) {
  const shown = new Array(SLOTS);
  const noColor = getComputedStyle(document.documentElement).getPropertyValue("--offline").trim();
  for (const slot of slotNumbers(offline)) shown[slot] = { color: noColor, state: "offline", text: "offline" };
  for (const { id, slots, servers } of groups) {
    const isDown = servers[0]?.error;
    for (const slot of slotNumbers(slots)) {
      shown[slot] = { color: groupColor(id - 1), state: isDown ? "failing" : "normal", text: `group ${id}, ${servers[0]?.addr ?? "no server"}` };
    }
  }
  for (const { slots, source, target } of migrations) {
    for (const slot of slotNumbers(slots)) {
      shown[slot] = { color: groupColor(target - 1), state: "migrating", text: `migrating from group ${source} to group ${target}` };
    }
  }
  if (showsLoad()) showLoad(shown);
  byId("busiest").replaceChildren(...(showsLoad() ? busiestSlots() : []).map(({ text }) => element("li", text)));
  const waitingCount = slotNumbers(waiting).length;
  const parts = [`${SLOTS - slotNumbers(offline).length} of ${SLOTS} assigned`];
  if (waitingCount > 0) parts.push(`${waitingCount} wait for their migration`);
  byId("slots-summary").textContent = parts.join(", ");
  const text = JSON.stringify(shown);
  if (text !== slotMap.shownText) {
    slotMap.shownText = text;
    slots = shown;
    slotMap.show(slots);
    byId("slots").setAttribute("aria-label", `Map of ${SLOTS} slots: ${byId("slots-summary").textContent}`);
  }
  showSlot(slotMap.selected);
}

/** Colours slots by their requests per second. */
function showLoad(slots) {
  const colorOf = loadColors();
  slots.forEach((slot, number) => {
    const rate = loadOf(number);
    slot.color = colorOf(number);
    if (rate != null) slot.text += `, ${numbers.rate(rate)}`;
  });
}

function showSlot(number) {
  const slot = slots[number];
  if (slot) byId("slot").textContent = `Slot ${number}: ${slot.text}`;
}

function showMigrations({ migrations, waiting, is_paused: isPaused }) {
  const waitingCount = slotNumbers(waiting).length;
  byId("migrations-card").hidden = migrations.length === 0 && waitingCount === 0 && !isPaused;
  byId("migrations-summary").textContent = `${isPaused ? "paused, " : ""}${waitingCount} slots wait`;
  byId("cancel-all").hidden = migrations.length === 0 && waitingCount === 0;
  byId("pause").textContent = isPaused ? "Resume" : "Pause";
  byId("pause").dataset.action = isPaused ? "resume" : "pause";
  showChildren(byId("migrations"), migrations.length > 0 ? migrations.map(migrationRow) : [emptyRow(6, "None is running.")]);
}

/** A table cell with a text and its failure, if any. */
const failing = (text, error) => address(text, error && element("span", ...withCode(error)));

const COPY_PHASES = { starting: "waiting for the snapshot", holding: "switching", cleaning: "cleaning the source", discarding: "deleting the copy" };

/** @param {{ phase: string, lag_ms: number }} copy */
const copyText = ({ phase, lag_ms: lag }) => COPY_PHASES[phase] ?? `${phase}, lag ${(lag / 1000).toFixed(1)} s`;

function migrationRow(migration) {
  const { source, target, slots, keys, keys_total: total, seconds_left: left, error, copy } = migration;
  const bar = document.createElement("progress");
  bar.className = "progress";
  bar.max = Math.max(total, keys, 1);
  bar.value = keys;
  bar.setAttribute("aria-label", `${keys} of about ${total} keys`);
  const cancel = button("Cancel", "cancel-migration", { slots, source, target });
  return element("tr",
    failing(`Group ${source} → group ${target}`, error), labelled("Slots", slots), cell("Keys", numbers.count(keys)),
    labelled("Progress", bar, copy ? element("div", copyText(copy)) : ""), cell("Time left", left == null ? "–" : numbers.span(left * 1000)), element("td", cancel));
}

function showProxies({ proxies, leader, dashboards }) {
  showChildren(byId("proxy-command"), unbroken(`keyway proxy --dashboard ${dashboards?.join(",") || leader}`));
  const rows = proxies.map((proxy) => {
    const state = proxy.error ? badge("✕ down", "bad") : proxy.is_draining ? badge("draining", "warn") : proxy.is_online ? badge("online", "good") : badge("starting", "warn");
    const remove = button("Remove", "remove-proxy", { token: proxy.token, addr: proxy.admin_addr, ...(proxy.error && { isDown: true }) });
    const known = (text) => (proxy.error ? "–" : text);
    const row = element("tr", labelled("State", state), failing(proxy.addr, proxy.error), labelled("Live page", livePageLink(proxy.admin_addr, proxy.has_tls)),
      labelled("Version", versionOf(proxy.admin_addr)),
      cell("Requests", known(numbers.rate(proxy.ops))), cell("Clients", known(numbers.count(proxy.clients))),
      cell("CPU", known(`${(proxy.cpu * 100).toFixed(0)} %`)), cell("Memory", known(numbers.bytes(proxy.memory))), element("td", remove));
    if (proxy.error) row.dataset.kind = "bad";
    return row;
  });
  showChildren(byId("proxies"), rows.length > 0 ? rows : [emptyRow(9, "No proxies yet. Clients connect to proxies, not to servers.")]);
}

function showSentinels(sentinels) {
  byId("sentinels-card").hidden = sentinels.length === 0;
  showChildren(byId("sentinels"), sentinels.map(({ addr, error, groups, down }) => {
    const remove = button("Remove", "remove-sentinel", { addr, ...(error && { isDown: true }) });
    const known = (count) => (error ? "–" : numbers.count(count));
    const row = element("tr", labelled("State", error ? badge("✕ down", "bad") : badge("up", "good")), failing(addr, error),
      cell("Monitored groups", known(groups)), cell("Dead primaries", known(down)), element("td", remove));
    if (error) row.dataset.kind = "bad";
    return row;
  }));
}

startViews(() => {
  if (product) showGroups(product);
  if (product) askForView();
  redraw();
});
startNotices(() => product);
startMemory(request);
startSafety(request);
startLookup(request);
startConnect(() => product);
startActions(() => product, (order, isConfirmed) => request(`/api/keyway/orders${isConfirmed ? "?confirm=true" : ""}`, order).finally(update));
update();
