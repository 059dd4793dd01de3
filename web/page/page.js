// The live page: reads the counters of the proxy once a second and shows them.
//
// The counters are totals. Rates and latencies are computed from the difference between two samples. A
// hidden page sends no requests.

import { LineChart } from "./charts.js";
import { showCoordinator } from "./coordinator.js";
import { address, badge, byId, cell, element, emptyRow, labelled, showChildren } from "./elements.js";
import { showRange } from "./history.js";
import * as numbers from "./numbers.js";
import { showProblems } from "./problems.js";
import { findKey, redrawSlots, showSlots } from "./slots.js";

const PERIOD_MS = 1000;
const TIMEOUT_MS = 4000;
const GAP_SECONDS = 3;
const COMMANDS_MAX = 10;
const SLOW_SHOWN = 5;
const TOKEN_KEY = "keyway-read-token";

const lines = {};
for (const [id, color] of [
  ["requests", "--accent"], ["errors", "--bad"], ["latency", "--accent"],
  ["clients", "--accent"], ["memory", "--accent"], ["processor", "--accent"],
]) {
  lines[id] = new LineChart(byId(`${id}-line`), [color]);
}
const PERCENTILES = [["p50", 0.5], ["p99", 0.99], ["p999", 0.999]];
for (const [id] of PERCENTILES) {
  lines[id] = new LineChart(byId(`${id}-chart`), ["--backend", "--proxy"], numbers.time);
}

let last = null;
let product = "";
let timer = null;
let isLoading = false;
let hasConfig = false;
let updatedAt = null;

// Requests.

class Unauthorized extends Error {}
class Refused extends Error {}

// The status of refused requests. The body contains the cause.
const STATUS_REFUSED = 800;

async function request(path) {
  const token = sessionStorage.getItem(TOKEN_KEY);
  // Unlike a bearer token, a login can have any characters.
  const login = btoa(String.fromCharCode(...new TextEncoder().encode(`admin:${token}`)));
  const headers = token ? { Authorization: `Basic ${login}` } : {};
  const response = await fetch(path, {
    headers, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  if (response.status === 401) throw new Unauthorized();
  if (response.status === STATUS_REFUSED) throw new Refused((await response.json()).Cause);
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

async function update() {
  if (document.hidden || isLoading) return;
  isLoading = true;
  clearTimeout(timer);
  const started = performance.now();
  try {
    const live = await request("/keyway/live");
    if (!hasConfig) await showConfig();
    await showRange(lines, request);
    updatedAt = Date.now();
    show(live);
  } catch (error) {
    if (error instanceof Unauthorized) return showLogin();
    showLost(error instanceof Refused ? `The proxy refused the request: ${error.message}.` : "The proxy does not respond.");
  } finally {
    isLoading = false;
  }
  timer = setTimeout(update, Math.max(100, PERIOD_MS - (performance.now() - started)));
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) clearTimeout(timer);
  else update();
});

byId("range").addEventListener("change", update);
byId("slot-colors").addEventListener("change", () => redrawSlots(last));

byId("find").addEventListener("submit", async (event) => {
  event.preventDefault();
  try {
    await findKey(byId("find-key").value, request);
  } catch (error) {
    byId("found").textContent = `The key could not be found: ${error.message}`;
  }
});

byId("login").addEventListener("submit", (event) => {
  event.preventDefault();
  sessionStorage.setItem(TOKEN_KEY, byId("token").value);
  byId("login-error").textContent = "Wrong password or token.";
  update();
});

function showLogin() {
  const hadToken = sessionStorage.getItem(TOKEN_KEY) !== null;
  sessionStorage.removeItem(TOKEN_KEY);
  setState("locked", "Sign in", "warn");
  byId("login-error").hidden = !hadToken;
  byId("login").hidden = false;
  byId("main").hidden = true;
  byId("lost").hidden = true;
  byId("token").value = "";
  byId("token").focus();
}

function showLost(reason) {
  const since = updatedAt ? ` Last update: ${new Date(updatedAt).toLocaleTimeString()}.` : "";
  byId("lost").textContent = `${reason}${since} Retrying every second.`;
  byId("lost").hidden = false;
  setState("lost", "✕ No response", "bad");
  if (last) for (const id in lines) lines[id].push(null);
  last = null;
  redraw();
}

function setState(state, text, kind) {
  document.body.dataset.state = state;
  // Screen readers announce every change of the text.
  if (byId("status").textContent !== text) byId("status").textContent = text;
  byId("status").dataset.kind = kind;
  // Problems are also visible in other tabs.
  document.title = `${kind === "bad" ? `${text} · ` : ""}Keyway${product}`;
}

// Content.

function show(live) {
  byId("login").hidden = true;
  byId("lost").hidden = true;
  byId("main").hidden = false;
  const { text, kind } = showProblems(live);
  setState("live", text, kind);
  byId("subtitle").textContent =
    `${live.listen} · version ${live.version} · up ${numbers.span(live.uptime_ms)} · ${live.workers} workers`;
  // After a restart, counters start at zero.
  if (last && last.run_id !== live.run_id) last = null;
  const seconds = last ? (live.uptime_ms - last.uptime_ms) / 1000 : 0;
  const before = seconds > 0 ? last : null;
  // The page was hidden, or the proxy was slow.
  if (seconds > GAP_SECONDS) for (const id in lines) lines[id].push(null);
  // The counters of backends are incomplete if a worker did not respond.
  const isWhole = live.workers_silent === 0 && last?.workers_silent === 0;
  const backendsBefore = isWhole ? before : null;
  const since = (field) => (before ? numbers.growth(live[field], before[field], seconds) : null);
  showTraffic(live, since);
  showLatency(live, backendsBefore);
  showProcess(live, since);
  showSlots(live);
  showMoves(live.moves);
  showCoordinator(live.coordinator);
  showBackends(live, backendsBefore, seconds);
  showCommands(live, before, seconds);
  showSlow(live.slow_requests);
  showUnready(live.unready_commands);
  showHotKeys(live.hot_keys, since("reads_merged_total"));
  if (seconds > 0 || !last) last = live;
  redraw();
}

/** Updates a tile: number, unit, detail and chart. */
function tile(id, [number, unit], detail, value) {
  const small = element("small", unit);
  byId(id).replaceChildren(number, small);
  byId(id).dataset.value = value ?? "";
  byId(`${id}-detail`).textContent = detail;
  lines[id].push(value == null ? null : [value], `${number} ${unit}`);
}

function showTraffic(live, since) {
  const requests = since("requests_total");
  const received = since("client_bytes_in_total");
  const sent = since("client_bytes_out_total");
  const traffic = received == null ? "" : `in\u00a0${numbers.bytes(received)}/s, out\u00a0${numbers.bytes(sent)}/s`;
  tile("requests", [numbers.count(requests), "/s"], traffic, requests);
  const [failed, refused, replies] = [
    since("requests_failed_total"), since("requests_rejected_total"), since("backend_errors_total"),
  ];
  const errors = failed == null ? null : failed + refused + replies;
  const parts = [[failed, "failed"], [refused, "refused"], [replies, "from backends"]]
    .filter(([value]) => value > 0).map(([value, what]) => `${numbers.count(value)} ${what}`);
  const total = live.requests_failed_total + live.requests_rejected_total + live.backend_errors_total;
  tile("errors", [numbers.count(errors), "/s"],
    parts.join(", ") || `${numbers.count(total)} since start`, errors);
  byId("errors").dataset.kind = errors > 0 ? "bad" : "";
}

function showLatency(live, before) {
  const bins = before ? numbers.binsSince(live.latency, before.latency) : [];
  const inBackends = before ? numbers.binsSince(live.backend_latency, before.backend_latency) : [];
  const texts = {};
  for (const [id, share] of PERCENTILES) {
    const total = numbers.quantile(bins, share);
    texts[id] = numbers.time(total);
    if (total == null) {
      lines[id].push(null);
      byId(id).textContent = "";
      continue;
    }
    const backend = Math.min(total, numbers.quantile(inBackends, share) ?? 0);
    const proxy = total - backend;
    const text = `${texts[id]}: proxy ${numbers.time(proxy)}, backends ${numbers.time(backend)}`;
    byId(id).textContent = text;
    byId(id).dataset.value = total;
    lines[id].push([backend, proxy], `${id}: ${text}`);
  }
  const p99 = numbers.quantile(bins, 0.99);
  const detail = p99 == null ? "no forwarded requests" : `p50\u00a0${texts.p50}, p99.9\u00a0${texts.p999}`;
  tile("latency", numbers.timeParts(p99), before ? detail : "", p99);
}

function showProcess(live, since) {
  tile("clients", [numbers.count(live.clients), ""], `of ${numbers.count(live.clients_max)}`, live.clients);
  const buffered = `${numbers.bytes(live.buffered_bytes)} of ${numbers.bytes(live.buffered_bytes_max)} buffered`;
  tile("memory", numbers.byteParts(live.resident_bytes), buffered, live.resident_bytes);
  const grown = since("processor_us_total");
  const percent = grown == null ? null : grown / 1e4;
  tile("processor", [percent == null ? "–" : percent.toFixed(0), "%"], "of one core", percent);
}

const MOVE_KINDS = { done: "good", incomplete: "bad", cancelled: "bad", adopted: "bad" };

function showMoves(moves) {
  byId("moves-card").hidden = moves.length === 0;
  showChildren(byId("moves"), moves.map(moveRow).reverse());
}

function moveRow(move) {
  const kind = move.error ? "bad" : MOVE_KINDS[move.state] ?? "warn";
  // The keys of a cancelled migration include those that were moved back.
  const isKnown = move.keys_total != null && !move.state.startsWith("cancel");
  const total = isKnown ? ` of ${numbers.count(move.keys_total)}` : "";
  const isMoving = move.keys_per_second > 0;
  const rate = isMoving
    ? `${numbers.rate(move.keys_per_second)}, ${numbers.bytes(move.bytes_per_second)}/s` : "–";
  return element("tr",
    element("td", badge(`${move.id}: ${move.state}`, kind), ...move.copies.map((copy) => element("div", copy))), labelled("Slots", move.slots),
    address(move.target, move.error),
    cell("Slots done", `${move.slots_done} of ${move.slots_total}`),
    cell("Keys", `${numbers.count(move.keys_moved)}${total}`), cell("Rate", rate),
    cell("Time left", move.eta_seconds == null ? "–" : numbers.span(move.eta_seconds * 1000)));
}

const STATES = {
  ready: ["● Ready", "good"], connecting: ["◌ Connecting", "warn"], stale: ["▲ Stale", "warn"],
  down: ["✕ Down", "bad"], unused: ["○ Unused", ""],
};

function showBackends(live, before, seconds) {
  const known = new Map(before?.backends.map((backend) => [`${backend.addr} ${backend.role}`, backend]));
  const rows = live.backends.map((backend) => {
    const earlier = before ? known.get(`${backend.addr} ${backend.role}`) ?? { latency: [] } : null;
    return backendRow(backend, earlier, seconds);
  });
  rows.sort((a, b) => (b.dataset.kind === "bad") - (a.dataset.kind === "bad"));
  showChildren(byId("backends"), rows.length ? rows : [emptyRow(11, "No slot has a backend.")]);
}

function backendRow(backend, earlier, seconds) {
  const [text, kind] = STATES[backend.state] ?? [backend.state, ""];
  const since = (field) =>
    earlier ? numbers.rate(numbers.growth(backend[field], earlier[field] ?? 0, seconds)) : "–";
  const bins = earlier ? numbers.binsSince(backend.latency, earlier.latency) : [];
  const waiting = backend.requests_waiting > 0 ? ` + ${numbers.count(backend.requests_waiting)} waiting` : "";
  const row = element("tr",
    element("td", badge(text, kind)), address(backend.addr, kind === "bad" && backend.last_failure),
    labelled("Role", backend.role),
    cell("Slots", numbers.count(backend.slots)),
    cell("In flight", `${numbers.count(backend.requests_in_flight)}${waiting}`),
    cell("Replies", since("replies_total")),
    ...[["p50", 0.5], ["p99", 0.99], ["p99.9", 0.999]].map(([label, share]) =>
      cell(label, numbers.time(numbers.quantile(bins, share)))),
    cell("Errors", since("errors_total")), cell("Failures", since("failures_total")));
  row.dataset.addr = backend.addr;
  row.dataset.state = backend.state;
  row.dataset.kind = kind;
  return row;
}

function showCommands(live, before, seconds) {
  const known = new Map(before?.commands.map((command) => [command.command, command]));
  const none = { calls: 0, errors: 0, latency_us: 0 };
  const rates = !before ? [] : live.commands.map((command) => {
    const earlier = known.get(command.command) ?? none;
    const calls = numbers.growth(command.calls, earlier.calls, 1);
    const meanUs = calls > 0 ? numbers.growth(command.latency_us, earlier.latency_us, 1) / calls : null;
    const errors = numbers.growth(command.errors, earlier.errors, seconds);
    return { name: command.command, rate: calls / seconds, total: command.calls, meanUs, errors };
  });
  rates.sort((a, b) => b.rate - a.rate || b.total - a.total || a.name.localeCompare(b.name));
  const sum = rates.reduce((all, { rate }) => all + rate, 0);
  const rows = rates.slice(0, COMMANDS_MAX).map((command) => {
    const bar = element("span");
    bar.className = "bar";
    bar.style.width = `${sum > 0 ? (100 * command.rate) / sum : 0}%`;
    const share = element("td", bar);
    share.className = "share";
    share.title = sum > 0 ? `${((100 * command.rate) / sum).toFixed(1)} %` : "";
    const name = element("td", command.name.replace("|", " ").toUpperCase());
    return element("tr", name, cell("", numbers.rate(command.rate)), share,
      cell("", numbers.time(command.meanUs)), cell("", numbers.rate(command.errors)));
  });
  showChildren(byId("commands"), rows.length ? rows : [emptyRow(5, "No requests.")]);
}

let showsAllSlow = false;
byId("slow-more").addEventListener("click", () => {
  showsAllSlow = !showsAllSlow;
  if (last) showSlow(last.slow_requests);
});

function showSlow(requests) {
  byId("slow-more").hidden = requests.length <= SLOW_SHOWN;
  byId("slow-more").textContent = showsAllSlow ? "Show fewer" : `Show all ${requests.length}`;
  byId("slow-summary").textContent = requests.length > 0 ? "among the last 128 slow requests" : "";
  const rows = requests.slice(0, showsAllSlow ? undefined : SLOW_SHOWN).map((request) => {
    const text = labelled("Request", element("code", request.request));
    text.className = "address";
    const name = request.client_name ? ` (${request.client_name})` : "";
    const row = element("tr",
      labelled("Time", new Date(request.unix_s * 1000).toLocaleTimeString()), text,
      labelled("Client", request.client + name), labelled("Backend", request.backend || "–"),
      ...["total", "queue", "backend", "write"].map((part) =>
        cell(part[0].toUpperCase() + part.slice(1), numbers.time(request[`${part}_us`]))));
    row.dataset.id = request.id;
    return row;
  });
  showChildren(byId("slow"), rows.length ? rows : [emptyRow(8, "No slow requests.")]);
}

function showUnready(commands) {
  byId("readiness").hidden = commands.length === 0;
  showChildren(byId("unready"), commands.map((command) =>
    element("tr", element("td", element("code", command.example)), element("td", command.reason),
      cell("", numbers.count(command.calls)))));
}

function showHotKeys(counted, merged) {
  const keys = counted.filter((hot) => hot.requests_per_second >= 1);
  byId("merged-reads").textContent = merged > 0 ? `Equal reads are sent once, which saves the servers ${numbers.count(merged)} reads per second.` : "";
  byId("hot").hidden = keys.length === 0;
  showChildren(byId("hot-keys"), keys.map((hot) =>
    element("tr", element("td", element("code", hot.key)), cell("", numbers.count(hot.requests_per_second)),
      cell("", numbers.count(hot.writes_per_second)), cell("", numbers.count(hot.bytes_per_second)),
      cell("", hot.slot), element("td", hot.server ?? "–"))));
}

async function showConfig() {
  const [config, model] = [await request("/keyway/config"), await request("/proxy/model")];
  hasConfig = true;
  // Nobody has chosen the default name. It is only stored, for the tokens of Codis.
  product = ["codis-demo", "keyway"].includes(model.product_name) ? "" : ` · ${model.product_name}`;
  byId("product").textContent = `${product} · ${model.hostname}`.trim();
  const rows = Object.entries(config).map(([name, value]) => {
    const row = element("tr", element("td", name), element("td", value === "" ? "–" : String(value)));
    row.dataset.text = `${name} ${value}`.toLowerCase();
    return row;
  });
  byId("config").replaceChildren(...rows);
}

byId("config-filter").addEventListener("input", (event) => {
  const wanted = event.target.value.trim().toLowerCase();
  for (const row of byId("config").rows) row.hidden = !row.dataset.text.includes(wanted);
});

// Charts.

function redraw() {
  for (const id in lines) lines[id].draw();
}

function redrawAll() {
  redraw();
  redrawSlots(last);
}

new ResizeObserver(redrawAll).observe(document.body);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redrawAll);
update();
