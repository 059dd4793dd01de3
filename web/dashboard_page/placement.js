// The placement rules of the product, and the dialogs that change them.

import { ask, field, inform, input, select, value } from "./dialog.js";
import { button, element, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed } from "./texts.js";

/**
 * @typedef {object} Advice
 * @property {{rule: string, framework: ?string, keys: number, requests: ?number}[]} rules
 * @property {boolean} needs_split
 * @property {string[]} unsolved
 * @property {string[]} warnings
 */

const CHECK = "With several groups, the change is refused if keys would be on the wrong server.";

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
      : `The keys of ${rules().map((rule) => `\`${rule}\``).join(", ")} get other slots. ${CHECK}`),
    order: () => ({ order: "change_placement", add: rules() }),
  });
}

/** @param {{rule: string}} data */
export function removeRule({ rule }) {
  ask({
    title: `Remove the rule ${rule}`,
    confirm: "Remove",
    effect: () => `Commands that use several of its keys may fail afterwards. ${CHECK}`,
    order: () => ({ order: "change_placement", remove: [rule] }),
  });
}

/** @param {(order: import("./product.js").Order) => Promise<unknown>} send */
export async function suggestRules(send) {
  const title = "Suggested rules";
  const isShown = inform(title, "The servers are being watched for two seconds.");
  const advice = /** @type {Advice} */ (await send({ order: "suggest_placement" }));
  if (!isShown()) return undefined;
  const notes = [
    ...advice.needs_split ? ['Other transactions need `cross_slot_transactions = "split"` on all proxies, and are then atomic per server only.'] : [],
    ...advice.unsolved.map((text) => `No rule was found for ${text}.`),
    ...advice.warnings.map((text) => `Note: ${text}.`),
  ].join(" ");
  if (advice.rules.length === 0) return inform(title, notes || "The requests so far need no further rule.");
  const lines = advice.rules.map(({ rule, framework, keys, requests }) => element("li", element("code", rule),
    `${framework ? ` for ${framework}` : ""}: ${numbers.count(keys)} keys${requests === null ? "" : ` and ${Math.round(requests * 100)}% of the requests`} in one slot`));
  return ask({
    title,
    confirm: "Add these rules",
    fields: [element("ul", ...lines)],
    effect: () => `${CHECK} ${notes}`,
    order: () => ({ order: "change_placement", add: advice.rules.map(({ rule }) => rule) }),
  });
}
