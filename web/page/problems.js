// The problems of a proxy, worst first: servers that are down, failing slots, stuck migrations.

import { byId, element } from "./elements.js";
import * as numbers from "./numbers.js";

/** The primaries that are down, by address. */
export const deadPrimaries = (live) =>
  new Set(live.backends.filter(({ role, state }) => role === "primary" && state === "down").map(({ addr }) => addr));

const slotCount = (runs) => runs.reduce((sum, run) => sum + run.last - run.first + 1, 0);
const plural = (count, word) => `${numbers.count(count)} ${word}${count === 1 ? "" : "s"}`;

/** All problems: `{ kind, text, detail }`. */
function problemsOf(live) {
  const found = [];
  const add = (kind, text, detail) => found.push({ kind, text, detail });
  for (const { addr, role, last_failure: cause } of live.backends.filter(({ state }) => state === "down")) {
    const failing = slotCount(live.slots.filter((run) => run.primary === addr));
    if (role !== "primary") add("warn", `Replica ${addr} is down: primaries serve its reads.`, cause);
    else add("bad", `${addr} is down: requests for ${plural(failing, "slot")} fail.`, cause);
  }
  for (const { addr, last_failure: cause } of live.backends.filter(({ role, state }) => role === "primary" && state === "stale")) {
    add("bad", `${addr} is not a primary any more: writes fail.`, cause);
  }
  const offline = slotCount(live.slots.filter(({ state }) => state === "offline"));
  if (!live.online) {
    add("warn", "The proxy is not online and refuses requests.",
      "A dashboard must assign its slots and start it. To run it without a dashboard, name the servers: keyway proxy HOST:PORT ...");
  } else if (offline > 0) {
    add("bad", `${plural(offline, "slot")} without a server: requests for them fail.`);
  }
  if (live.workers_silent > 0) add("warn", `${plural(live.workers_silent, "worker")} did not respond in time: some data is missing.`);
  for (const { id, error } of live.moves.filter(({ error }) => error)) {
    add("warn", `Slot migration ${id} is stuck.`, error);
  }
  if (live.placement_problem) add("bad", "Some keys cannot be reached.", live.placement_problem);
  for (const { text } of live.coordinator?.alarms ?? []) add("warn", text);
  const rank = { bad: 0, warn: 1 };
  return found.sort((a, b) => rank[a.kind] - rank[b.kind]);
}

/** The state of the proxy for the top of the page. */
function headline(live, problems) {
  const dead = deadPrimaries(live);
  if (dead.size > 0) {
    const failing = slotCount(live.slots.filter((run) => dead.has(run.primary)));
    return { kind: "bad", text: `✕ ${plural(dead.size, "server")} down, ${plural(failing, "slot")} failing` };
  }
  if (!live.online) return { kind: "warn", text: "▲ Not online" };
  if (problems.length === 0) return { kind: "good", text: "● Online" };
  return { kind: problems[0].kind, text: `▲ Online, ${plural(problems.length, "problem")}` };
}

/** Shows the problems and returns the headline. */
export function showProblems(live) {
  const problems = problemsOf(live);
  const text = JSON.stringify(problems);
  // Screen readers announce every replacement, so replace only changed problems.
  if (byId("problems").dataset.text !== text) {
    byId("problems").dataset.text = text;
    byId("problems").replaceChildren(...problems.map(({ kind, text, detail }) => {
      const item = element("li", text, ...(detail ? [element("small", detail)] : []));
      item.dataset.kind = kind;
      return item;
    }));
  }
  byId("problems").hidden = problems.length === 0;
  return headline(live, problems);
}
