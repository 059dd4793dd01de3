// The event log.

import { element, sentence, showChildren } from "./elements.js";
import { fixed, moment, part, withCode } from "./texts.js";

/** The user of the events that the dashboard reports by itself. */
const OWN_NAME = "dashboard";

/** @param {import("./product.js").ProductEvent[]} events */
export function showEvents(events) {
  fixed("events-card").hidden = events.length === 0;
  showChildren(fixed("events"), events.map(eventRow));
}

/** @param {import("./product.js").ProductEvent} event */
function eventRow({ time, user, action, error, is_queued: isQueued }) {
  const text = element("td", ...withCode(sentence(isQueued ? `${action} (queued)` : action)));
  // An event of the dashboard is not always a request: its error can be the reason why nothing was done.
  if (error) text.append(part("span", "failure", ...withCode(sentence(user === OWN_NAME ? error : `failed: ${error}`))));
  return element("tr", element("td", moment(time)), element("td", user), text);
}
