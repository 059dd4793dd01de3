// Is this site safe? The last backup, the coordinator, the next certificate, and what failures would cost.
// `control/admin_api/src/safety.rs` describes the fields.

import { backupSummary } from "./backups.js";
import { element, sentence, showChildren } from "./elements.js";
import { factRow, fixed, part, plural, withCode } from "./texts.js";
import { whileShown } from "./views.js";

/**
 * @typedef {{ severity: string, text: string }} Cost
 * @typedef {{ name: string, loss: Cost, servers: string[], maintenance_obstacle: ?string }} Machine
 * @typedef {{ addr: string, answers: ?boolean }} Member
 * @typedef {{ owner: string, expires: number }} Certificate
 * @typedef {{ coordinator: ?string, members: Member[], next_certificate: ?Certificate, power_failure: Cost, machines: Machine[] }} Safety
 * @typedef {"good" | "warn" | "bad" | "unknown"} Kind
 */

const PAUSE_MS = 2000;
const DAY_SECONDS = 86_400;

/** A certificate that expires within so many days is marked. */
const WARNING_DAYS = 30;

/** The kind of each severity, the mildest first. @type {Map<string, Kind>} */
const SEVERITIES = new Map([["harmless", "good"], ["unknown", "unknown"], ["writes", "warn"], ["outage", "bad"], ["keys", "bad"]]);

/** They say the same as the colours. */
const MARKS = { good: "●", warn: "▲", bad: "✕", unknown: "?" };

/** @type {import("./product.js").Request} */
let request = async () => null;
/** The last report. `null`: the last request has failed. @type {?Safety} */
let safety = null;

export const lastSafety = () => safety;

/** Reads the current report. */
export const readSafety = async () => /** @type {Safety} */ (await request("/api/keyway/safety"));

/** @param {import("./product.js").Request} send */
export function startSafety(send) {
  request = send;
}

/** Reads the report if it is due, and then calls a function that shows it. */
export const updateSafety = whileShown(["safety-card", "machines-card"], PAUSE_MS, async (/** @type {() => void} */ show) => {
  safety = await readSafety().catch(() => null);
  show();
});

/**
 * @param {Kind} kind
 * @param {string} text
 */
function marked(kind, text) {
  const mark = part("span", "mark", MARKS[kind]);
  mark.dataset.kind = kind;
  return part("span", "marked", mark, element("span", ...withCode(text)));
}

/** @param {Cost} [cost] */
export const costText = (cost) => marked(SEVERITIES.get(cost?.severity ?? "") ?? "unknown", sentence(cost?.text ?? "unknown"));

/** @param {import("./product.js").Product} product */
export function showSafety(product) {
  const unknown = costText();
  showChildren(fixed("safety"), [
    factRow("Backup", marked(...backupSummary(product))),
    factRow("Coordinator", safety ? coordinatorText(safety) : unknown.cloneNode(true)),
    factRow("Next certificate", safety ? certificateText(safety.next_certificate) : unknown.cloneNode(true)),
    factRow("Loss of a machine", costText(worstLoss(safety?.machines ?? []))),
    factRow("Loss of all power", costText(safety?.power_failure)),
  ]);
}

/** @param {Safety} report */
function coordinatorText({ coordinator, members }) {
  if (!coordinator) return marked("warn", "None: only this dashboard stores the product.");
  const answering = members.filter(({ answers }) => answers).length;
  const silent = members.filter(({ answers }) => answers === false).map(({ addr }) => addr);
  const text = `${coordinator}: ${answering} of ${plural(members.length, "member")} ${answering === 1 ? "answers" : "answer"}`;
  if (silent.length > 0) return marked("warn", `${text}; ${silent.join(", ")} ${silent.length === 1 ? "does" : "do"} not.`);
  if (answering < members.length) return marked("unknown", `${text}; the others were not asked yet.`);
  return marked(members.length > 1 ? "good" : "warn", `${text}.`);
}

/** @param {?Certificate} certificate */
function certificateText(certificate) {
  if (!certificate) return marked("unknown", "None is known.");
  const { owner, expires } = certificate;
  const days = Math.floor((expires - Date.now() / 1000) / DAY_SECONDS);
  const date = new Date(expires * 1000).toISOString().slice(0, "YYYY-MM-DD".length);
  if (days < 0) return marked("bad", `Expired on ${date}: ${owner}.`);
  return marked(days < WARNING_DAYS ? "warn" : "good", `Expires in ${plural(days, "day")}, on ${date}: ${owner}.`);
}

/**
 * The machine whose loss would cost most.
 * @param {Machine[]} machines
 * @returns {Cost | undefined}
 */
function worstLoss(machines) {
  const rankOf = (/** @type {Machine} */ machine) => [...SEVERITIES.keys()].indexOf(machine.loss.severity);
  const [worst] = [...machines].sort((a, b) => rankOf(b) - rankOf(a));
  if (!worst) return undefined;
  const { severity, text } = worst.loss;
  if (severity === "harmless") return { severity, text: "any one may fail, and no acknowledged write is lost" };
  return { severity, text: `without ${worst.name}, ${text}` };
}
