// The last backup of the keys, its copy, and the last proven restore.

import { element, sentence, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { fixed, withCode } from "./texts.js";

/** @param {number} time Seconds since 1970. */
const ago = (time) => `${numbers.span(Math.max(Date.now() - time * 1000, 0))} ago`;

/**
 * Labels and texts.
 * @param {import("./product.js").Product} product
 */
function factsOf({ last_backup: saved, backups }) {
  const { last, failure, proven_restore: proven, restore_failure: restoreFailure } = backups ?? {};
  const size = last ? `, ${numbers.count(last.keys)} keys in ${numbers.bytes(last.bytes)}` : "";
  const facts = [
    ["Last backup", saved ? ago(saved) + size : "none: `keys save` takes one"],
    ["Copy elsewhere", last?.is_copied ? "the command of `--then` has taken it" : "none is known"],
    ["Proven restore", proven ? ago(proven) : "none: `keys check --load-into` proves one"],
  ];
  if (failure) facts.push(["Failed backup", `${ago(failure.time)}: ${failure.reason}`]);
  if (restoreFailure) facts.push(["Failed restore", `${ago(restoreFailure.time)}: ${restoreFailure.reason}`]);
  return facts;
}

/** @param {import("./product.js").Product} product */
export function showBackups(product) {
  const rowOf = (/** @type {string[]} */ [label, text]) =>
    element("tr", Object.assign(element("th", label), { scope: "row" }), element("td", ...withCode(sentence(text))));
  showChildren(fixed("backup-facts"), factsOf(product).map(rowOf));
  const { last_backup: saved, backups } = product;
  const state = fixed("backups");
  state.hidden = !saved;
  if (!saved) return;
  const proven = backups?.proven_restore;
  state.textContent = `Backup ${ago(saved)}, restore ${proven ? `proven ${ago(proven)}` : "not proven"}`;
}
