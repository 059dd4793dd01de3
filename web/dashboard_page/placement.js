// The placement rules of the product, and the dialogs that change them.

import { ask, field, inform, input, select, value } from "./dialog.js";
import { button, element, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed } from "./texts.js";

/**
 * @typedef {object} Advice
 * @property {{rule: string, framework: ?string, keys: number, requests: ?number, share?: ?number, needs?: {example: string, calls: number}[]}[]} rules
 * @property {{prefix: string, keys: number}[]} [spreadable]
 * @property {{rule: string, replacements: string[]}[]} [needless]
 * @property {string[]} [assumed]
 * @property {boolean} needs_split
 * @property {"ready" | "unknown" | "not_ready"} [verdict] A leader of an earlier version gives none.
 * @property {string[]} [failing]
 * @property {string[]} [unknown]
 * @property {number} [recorded_seconds]
 * @property {?{old: string[], new: string[]}} [replace]
 * @property {string[]} warnings
 */

const VERDICTS = {
  ready: ["Ready", "every recorded request works with several servers"],
  unknown: ["Unknown", "no request is known to fail with several servers, but the records are incomplete"],
  not_ready: ["Not ready", "requests fail with several servers"],
};

/**
 * The parts of a dialog that plan and make a change.
 * @param {() => object} edit
 */
const changing = (edit) => ({
  order: () => ({ order: "change_placement", ...edit() }),
  check: () => ({ order: "plan_placement", edit: edit() }),
  /** @param {unknown} result */
  checked(result) {
    const plan = /** @type {{keys: number, is_estimate: boolean, wait_ms: number, warnings: string[]}} */ (result);
    const moving = `Keys that move to another server: ${plan.is_estimate ? "about " : ""}${numbers.count(plan.keys)}. Requests for such keys wait for about ${(plan.wait_ms / 1000).toFixed(1)} s.`;
    return [plan.wait_ms === 0 ? "No key moves." : moving, ...plan.warnings.map((text) => `Note: ${text}.`)].join(" ");
  },
});

/** The rules of each framework. @type {Record<string, string[]>} */
let presets = {};

/** @param {{placement?: {rules: string[]}, presets?: Record<string, string[]>}} product */
export function showPlacement(product) {
  // A leader of an earlier version reports none.
  const rules = product.placement?.rules ?? [];
  presets = product.presets ?? {};
  fixed("placement-table").hidden = rules.length === 0;
  showChildren(fixed("placement"), rules.map((rule) =>
    element("tr", element("td", element("code", rule)), element("td", button("Remove", "remove-rule", { rule })))));
}

export function addRules() {
  /** @type {[string, string][]} */
  const options = [["", "none"], ...Object.keys(presets).map((name) => /** @type {[string, string]} */ ([name, name]))];
  const rules = () => [...value("rules").split(/\s+/).filter(Boolean), ...presets[value("preset")] ?? []];
  ask({
    title: "Add placement rules",
    confirm: "Add",
    fields: [field("Rules, one per line", input("rules", "textarea", "", { required: false })), field("Framework", select("preset", options, ""))],
    effect: () => (rules().length === 0
      ? "`rq:*` keeps these keys together, `bull:{*}:*` those with the same part in braces, and `*@2` a database."
      : `The keys of ${rules().map((rule) => `\`${rule}\``).join(", ")} get other slots.`),
    ...changing(() => ({ add: rules() })),
  });
}

/** @param {{rule: string}} data */
export function removeRule({ rule }) {
  ask({
    title: `Remove the rule ${rule}`,
    confirm: "Remove",
    effect: () => "Commands that use several of its keys may fail afterwards.",
    ...changing(() => ({ remove: [rule] })),
  });
}

/** @param {{prefix: string, keys: number}[]} prefixes */
function spreading(prefixes) {
  const sizes = prefixes.map(({ prefix, keys }) => `\`${prefix}\` (${numbers.count(keys)} keys)`).join(", ");
  const command = `keyway admin placement suggest --apply${prefixes.map(({ prefix }) => ` --spread='${prefix}'`).join("")}`;
  return prefixes.length === 0 ? [] : [`The rules also gather ${sizes}. If no script uses these keys, leave them spread with \`${command}\`.`];
}

/** @param {{rule: string, replacements: string[]}} needless */
function needlessText({ rule, replacements }) {
  const first = replacements.length === 0 ? "" : ` if you first add \`${replacements.join("` and `")}\``;
  return `No record needs \`${rule}\`${first}.`;
}

/** @param {(order: import("./product.js").Order) => Promise<unknown>} send */
export async function suggestRules(send) {
  const title = "Suggested rules";
  const isShown = inform(title, "The servers are being watched for two seconds.");
  const advice = /** @type {Advice} */ (await send({ order: "suggest_placement" }));
  if (!isShown()) return undefined;
  const [name, meaning] = VERDICTS[advice.verdict ?? "unknown"];
  const replaced = advice.replace?.old.filter((rule) => !advice.replace?.new.includes(rule)) ?? [];
  const notes = [
    ...replaced.map((rule) => `They replace \`${rule}\`.`),
    `${name}${advice.rules.length > 0 ? " with these rules" : ""}: ${[meaning, ...advice.failing ?? [], ...advice.unknown ?? []].join("; ")}.`,
    ...(advice.assumed ?? []).map((text) => `Assumed: ${text}.`),
    ...spreading(advice.spreadable ?? []),
    ...(advice.needless ?? []).map(needlessText),
    ...advice.needs_split ? ['These transactions need `cross_slot_transactions = "split"` on all proxies, and are then atomic per server only.'] : [],
    `Minutes of records: ${numbers.count(Math.floor((advice.recorded_seconds ?? 0) / 60))}. A request or a script that has not run in this time is not covered.`,
    ...advice.warnings.map((text) => `Note: ${text}.`),
  ].join(" ");
  if (advice.rules.length === 0) return inform(title, notes);
  const lines = advice.rules.map(({ rule, framework, keys, requests, share, needs }) => element("li", element("code", rule),
    `${framework ? ` for ${framework}` : ""}: ${numbers.count(keys)} keys${typeof share === "number" ? ` (${Math.round(share * 100)}% of all)` : ""}${requests === null ? "" : ` and ${Math.round(requests * 100)}% of the requests`} in one slot`,
    element("ul", ...(needs ?? []).map(({ example, calls }) => element("li", `${example} (calls: ${numbers.count(calls)})`)))));
  return ask({
    title,
    confirm: "Add these rules",
    fields: [element("ul", ...lines)],
    effect: () => notes,
    ...changing(() => (advice.replace ? { replace: advice.replace } : { add: advice.rules.map(({ rule }) => rule) })),
  });
}
