// The views of the page. Each has its own address, such as `/#/machines`, and shows the parts with its name in `data-view`.

import { fixed } from "./texts.js";

const FIRST_VIEW = "overview";

const links = [.../** @type {NodeListOf<HTMLAnchorElement>} */ (document.querySelectorAll("nav a"))];

function showView() {
  const current = links.find((link) => link.hash === location.hash)?.hash.slice(2) ?? FIRST_VIEW;
  document.body.dataset.shownView = current;
  for (const link of links) link.ariaCurrent = link.hash === `#/${current}` ? "page" : null;
  for (const part of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("[data-view]"))) {
    part.classList.toggle("elsewhere", !part.dataset.view?.split(" ").includes(current));
  }
}

/**
 * Follows the address.
 * @param {() => void} redraw Draws what had no size while it was not shown.
 */
export function startViews(redraw) {
  showView();
  addEventListener("hashchange", () => {
    showView();
    scrollTo(0, 0);
    redraw();
  });
}

/**
 * Limits a request that makes work for the dashboard: only while one of some parts is shown, and one at a time.
 * @template {unknown[]} A
 * @param {string[]} ids the parts
 * @param {number} pauseMs the time from a response to the next request
 * @param {(...args: A) => Promise<void>} load
 * @returns {(...args: A) => Promise<void>} to be called with each update of the page
 */
export function whileShown(ids, pauseMs, load) {
  let nextAt = 0;
  return async (...args) => {
    if (performance.now() < nextAt || !ids.some((id) => fixed(id).checkVisibility())) return;
    nextAt = Infinity;
    await load(...args).finally(() => { nextAt = performance.now() + pauseMs; });
  };
}
