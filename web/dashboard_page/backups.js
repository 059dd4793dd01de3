// The last backup of the keys, its copy, and the last proven restore.

import { sentence, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { factRow, fixed, withCode } from "./texts.js";

/** With a daily timer, the last backup is never older. */
const RECENT_SECONDS = 2 * 86_400;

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

/**
 * The same in one line, and its colour.
 * @param {import("./product.js").Product} product
 * @returns {[import("./safety.js").Kind, string]}
 */
export function backupSummary({ last_backup: saved, backups }) {
  const { last, failure, proven_restore: proven, restore_failure: restoreFailure } = backups ?? {};
  if (failure) return ["bad", `Failed ${ago(failure.time)}. ${saved ? `The last complete one is from ${ago(saved)}` : "There is no other one"}.`];
  if (!saved) return ["warn", "None: `keys save` takes one."];
  const begin = `${ago(saved)}, ${last?.is_copied ? "copied elsewhere" : "no copy is known"}`;
  if (restoreFailure) return ["bad", `${begin}. A restore failed ${ago(restoreFailure.time)}.`];
  const isRecent = Date.now() / 1000 - saved < RECENT_SECONDS;
  return [isRecent && last?.is_copied && proven ? "good" : "warn", `${begin}, restore ${proven ? `proven ${ago(proven)}` : "not proven"}.`];
}

/** @param {import("./product.js").Product} product */
export function showBackups(product) {
  showChildren(fixed("backup-facts"), factsOf(product).map(([label, text]) => factRow(label, ...withCode(sentence(text)))));
  const { last_backup: saved, backups } = product;
  const state = fixed("backups");
  state.hidden = !saved;
  if (!saved) return;
  const proven = backups?.proven_restore;
  state.textContent = `Backup ${ago(saved)}, restore ${proven ? `proven ${ago(proven)}` : "not proven"}`;
}
