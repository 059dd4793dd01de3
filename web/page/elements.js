// DOM helpers, and updates that keep the focus and the selected text.

export const byId = (id) => document.getElementById(id);

export function element(name, ...children) {
  const made = document.createElement(name);
  made.append(...children);
  return made;
}

/** A text with a capital letter and a full stop. */
export const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? "" : "."}`;

/** A table cell that shows its label on narrow screens. */
export function labelled(label, ...children) {
  const made = element("td", ...children);
  made.dataset.label = label;
  return made;
}

/** A table cell with a number. */
export function cell(label, text) {
  const made = labelled(label, text);
  made.className = "right";
  return made;
}

/** A button with an action and its data. */
export function button(text, action, data = {}) {
  const made = element("button", text);
  made.type = "button";
  Object.assign(made.dataset, { action, ...data });
  return made;
}

/** A coloured state: `good`, `warn`, `bad` or none. */
export function badge(text, kind) {
  const made = element("span", text);
  made.className = "state";
  made.dataset.kind = kind;
  return made;
}

/** An IPv4 address with its port, another port, or a part of an IPv6 address. */
const NUMBERS_OF_ADDRESS = /((?:\d{1,3}\.){3}\d{1,3}(?::\d{1,5})?|[:[][\da-f]{1,5}\b\]?)/;

/** A text as nodes, in which no line breaks inside the numbers of an address. */
export const unbroken = (text) => text.split(NUMBERS_OF_ADDRESS).map((piece, place) =>
  (place % 2 === 1 ? Object.assign(element("span", piece), { className: "unbroken" }) : piece));

/** An address with its last failure. */
export function address(text, failure) {
  const made = element("td", ...unbroken(text));
  made.className = "address";
  if (failure) {
    const reason = element("span", failure);
    reason.className = "failure";
    made.append(reason);
  }
  return made;
}

export function emptyRow(columns, text) {
  const only = element("td", text);
  only.colSpan = columns;
  only.className = "empty";
  return element("tr", only);
}

/** Changes an element so that it equals another one. Equal parts remain, with the focus and the pointer on them. */
function morph(old, next) {
  if (old === next) return;
  if (old.nodeName !== next.nodeName || old.nodeName === "CANVAS") return old.replaceWith(next);
  if (old.dataset?.keepsContent !== next.dataset?.keepsContent) return old.replaceWith(next);
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    // The security policy forbids `setAttribute` for styles.
    if (name === "style") old.style.cssText = value;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (!("keepsContent" in next.dataset)) morphChildren(old, [...next.childNodes]);
}

function morphChildren(parent, children) {
  const before = [...parent.childNodes];
  children.forEach((child, place) => (before[place] ? morph(before[place], child) : parent.append(child)));
  for (const rest of before.slice(children.length)) rest.remove();
}

/** Shows other children in an element, unless the user selects text in it. */
export function showChildren(parent, children) {
  const selection = getSelection();
  const isSelecting = !selection.isCollapsed && selection.containsNode(parent, true);
  if (!parent.contains(pressed) && !isSelecting) morphChildren(parent, children);
}

/** The element on which the pointer is down: a selection may begin there. */
let pressed = null;
addEventListener("pointerdown", (event) => { pressed = event.target; });
for (const end of ["pointerup", "pointercancel"]) addEventListener(end, () => { pressed = null; });
