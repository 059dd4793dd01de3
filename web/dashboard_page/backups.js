// The age of the last backup of the keys, and of the last proven restore.

import * as numbers from "./numbers.js";
import { fixed } from "./texts.js";

/** @param {number} time Seconds since 1970. */
const ago = (time) => `${numbers.span(Math.max(Date.now() - time * 1000, 0))} ago`;

/** @param {import("./product.js").Product} product */
export function showBackups({ last_backup: saved, backups }) {
  const state = fixed("backups");
  state.hidden = !saved;
  if (!saved) return;
  const proven = backups?.proven_restore;
  state.textContent = `Backup ${ago(saved)}, restore ${proven ? `proven ${ago(proven)}` : "not proven"}`;
}
