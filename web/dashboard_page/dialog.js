// The dialog in which every change of the product is confirmed.
//
// If the dashboard refuses an order because it could destroy the only copy of keys, the dialog shows the risk and asks.
// The consent is only valid for exactly this order.

import { element, sentence } from "./elements.js";
import { fixed, part, withCode } from "./texts.js";

/** @typedef {import("./product.js").Order} Order */

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} confirm The label of the button.
 * @property {HTMLElement[]} [fields]
 * @property {() => string} [effect] What will happen with the current values.
 * @property {() => ?Order} [order] Without it and `execute`, the dialog only informs.
 * @property {(send: (order: Order) => Promise<unknown>) => Promise<string>} [execute] Sends several orders instead, and returns their result.
 * @property {() => ?Order} [check] An order that changes nothing, and is refused if `order` would be.
 * @property {(result: unknown) => string} [checked] What the result of `check` adds to the effect.
 */

/** The dashboard has refused an order until an operator accepts the risk in the message. */
export class Unconfirmed extends Error {}

/** The risks that a refusal of a migration can name: by the option in its text, with the label of the consent. */
const RISKS = [
  ["scripts", "`--yes`", "Migrate although clients use scripts"],
  ["broken_scripts", "`--allow-broken-scripts`", "Migrate although a script will break"],
  ["eviction", "`--allow-eviction`", "This is a cache: the target may evict keys"],
];

const dialog = /** @type {HTMLDialogElement} */ (fixed("dialog"));
const form = /** @type {HTMLFormElement} */ (fixed("form"));
const confirmButton = /** @type {HTMLButtonElement} */ (fixed("dialog-confirm"));
const consent = /** @type {HTMLInputElement} */ (fixed("dialog-consent"));

/** @type {(order: Order, isConfirmed?: boolean) => Promise<unknown>} */
let send = async () => null;
/** The question of the open dialog. Responses for an earlier one are not shown in it. @type {?Question} */
let open = null;
/** The order whose risk is shown, as JSON. @type {?string} */
let risky = null;
/** Counts checks and orders, so that the late response of a check is ignored. */
let requests = 0;
/** The last check. Checks and orders try the servers, so they run one after the other. */
let checking = Promise.resolve();

/** @param {string} name */
const control = (name) => /** @type {?HTMLInputElement} */ (form.elements.namedItem(name));

/** @param {string} name */
export const value = (name) => control(name)?.value.trim() ?? "";

/** The accepted risks of a migration. */
export const allowed = () => Object.fromEntries(RISKS.filter(([name]) => control(name)?.checked).map(([name]) => [name, true]));

/**
 * @param {string} label
 * @param {HTMLElement} made
 * @returns {HTMLElement}
 */
export const field = (label, made) => element("label", label, made);

/**
 * @param {string} name
 * @param {string} type
 * @param {string | number} initial
 * @param {object} attributes
 */
export function input(name, type, initial, attributes = {}) {
  const made = type === "textarea" ? document.createElement("textarea") : Object.assign(document.createElement("input"), { type });
  return Object.assign(made, { name, value: initial, required: true, ...attributes });
}

/**
 * @param {string} name
 * @param {[string | number, string][]} options values with their texts
 * @param {string | number} selected
 */
export function select(name, options, selected) {
  const made = Object.assign(document.createElement("select"), { name });
  made.append(...options.map(([key, text]) => new Option(text, `${key}`, key === selected, key === selected)));
  return made;
}

/** @param {Question} question */
export function ask(question) {
  open = question;
  fixed("dialog-cancel").hidden = !question.order && !question.execute;
  fixed("dialog-title").textContent = question.title;
  fixed("dialog-fields").replaceChildren(...question.fields ?? []);
  setBusy(false);
  refresh();
  if (!dialog.open) dialog.showModal();
  check();
}

/**
 * Shows a dialog without a choice.
 * @param {string} title
 * @param {string} text
 * @returns {() => boolean} whether it is still shown
 */
export function inform(title, text) {
  const question = { title, confirm: "Close", effect: () => text };
  ask(question);
  return () => dialog.open && open === question;
}

/** Shows the effect of the current values. The refusal and the consent for other values end. */
export function refresh() {
  requests += 1;
  showRisk(null, "");
  fixed("dialog-error").replaceChildren();
  fixed("dialog-effect").replaceChildren(...withCode(open?.effect?.() ?? ""));
}

/** Shows a refusal before the user confirms. */
export function check() {
  const order = form.checkValidity() ? open?.check?.() : null;
  if (!order) return;
  const number = (requests += 1);
  checking = checking.then(async () => {
    const result = number === requests ? await send(order) : null;
    if (number === requests && open?.checked) fixed("dialog-effect").replaceChildren(...withCode(`${open.effect?.() ?? ""} ${open.checked(result)}`));
  }).catch((error) => {
    if (number === requests && !(error instanceof Unconfirmed)) showRefusal(error.message, order);
  });
}

/**
 * @param {?Order} order
 * @param {string} text
 */
function showRisk(order, text) {
  risky = order && JSON.stringify(order);
  fixed("dialog-risk").hidden = !order;
  fixed("dialog-risk-text").replaceChildren(...withCode(text));
  consent.checked = false;
  confirmButton.disabled = Boolean(order);
  confirmButton.classList.toggle("danger", Boolean(order));
  confirmButton.textContent = `${open?.confirm}${order ? " anyway" : ""}`;
}

/**
 * Shows why an order is not executed. For a risk of a migration, a checkbox replaces the option of the command line.
 * @param {string} refusal
 * @param {?Order} [order]
 */
export function showRefusal(refusal, order) {
  const risks = order?.allow ? RISKS.filter(([, option]) => refusal.includes(option)) : [];
  const text = risks.reduce((text, [, option]) => text.replace(option, "the checkbox"), refusal);
  fixed("dialog-error").replaceChildren(...withCode(sentence(text)));
  if (risks.length === 0) fixed("dialog-effect").replaceChildren();
  for (const [name, , label] of risks.filter(([name]) => !control(name))) {
    fixed("dialog-fields").append(part("label", "consent", input(name, "checkbox", "on", { required: false }), label));
  }
}

async function submit() {
  const question = open;
  /** @type {Order | null | undefined} */
  let order;
  requests += 1;
  fixed("dialog-error").replaceChildren();
  setBusy(true);
  try {
    order = question?.order?.();
    if (!question || (!order && !question.execute)) return dialog.close();
    const isConfirmed = consent.checked && risky === JSON.stringify(order);
    await checking;
    const result = await (order ? send(order, isConfirmed) : question.execute?.(send));
    if (open !== question) return;
    if (typeof result === "string" && result !== "OK") inform(question.title, sentence(result));
    else dialog.close();
  } catch (error) {
    if (open !== question) return;
    const { message } = /** @type {Error} */ (error);
    if (order && error instanceof Unconfirmed) {
      showRisk(order, sentence(message));
      consent.focus();
    } else {
      showRisk(null, "");
      showRefusal(message, order);
    }
  } finally {
    if (open === question) setBusy(false);
  }
}

/**
 * While an order runs, its values cannot change, and it cannot be sent again.
 * @param {boolean} isBusy
 */
function setBusy(isBusy) {
  form.ariaBusy = `${isBusy}`;
  fixed("dialog-fields").inert = isBusy;
  confirmButton.disabled = isBusy || (risky !== null && !consent.checked);
  // Closing the dialog does not stop the order.
  fixed("dialog-cancel").textContent = isBusy ? "Close" : "Cancel";
}

/** @param {typeof send} execute sends an order */
export function startDialog(execute) {
  send = execute;
  fixed("dialog-cancel").addEventListener("click", () => dialog.close());
  dialog.addEventListener("close", () => {
    if (!dialog.open) open = null;
  });
  consent.addEventListener("change", () => { confirmButton.disabled = !consent.checked || form.ariaBusy === "true"; });
  fixed("dialog-fields").addEventListener("input", refresh);
  fixed("dialog-fields").addEventListener("change", check);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
}
