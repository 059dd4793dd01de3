// The views of the page. Each has its own address, such as `/#/machines`, and shows the parts with its name in `data-view`.

const FIRST_VIEW = "overview";

const links = [.../** @type {NodeListOf<HTMLAnchorElement>} */ (document.querySelectorAll("nav a"))];

function showView() {
  const current = links.find((link) => link.hash === location.hash)?.hash.slice(2) ?? FIRST_VIEW;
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
