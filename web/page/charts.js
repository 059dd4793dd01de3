// Charts on canvas: line charts and the slot map.
//
// Each sample redraws the whole canvas at its current size. The colours come from the style sheet, so they
// follow the theme.

/** The number of samples in a chart: one per second for three minutes. */
const SAMPLES_MAX = 180;

/** The minimum number of samples on the time axis. */
const SAMPLES_MIN = 60;

/** The maximum of an axis without samples. */
const EMPTY_TOP = 100;

/** A colour of the style sheet. */
export const style = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

/** The context in CSS pixels, scaled for the screen, and its size. */
function prepare(canvas, height = canvas.clientHeight) {
  const scale = window.devicePixelRatio || 1;
  const width = canvas.clientWidth;
  const [pixelWidth, pixelHeight] = [Math.round(width * scale), Math.round(height * scale)];
  if (canvas.width !== pixelWidth) canvas.width = pixelWidth;
  if (canvas.height !== pixelHeight) canvas.height = pixelHeight;
  const pen = canvas.getContext("2d");
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  pen.clearRect(0, 0, width, height);
  return { pen, width, height };
}

/** Rounds up to 1, 2, 5, 10, 20 ... */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value * 0.999);
}

/**
 * A line chart with one line or several stacked areas. It shows the samples of the page or the history of
 * the proxy.
 */
export class LineChart {
  #canvas;
  #colors;
  #format;
  #recent = [];
  #history = null;
  #secondsPerSample = 1;
  #isSmall;
  #lowestTop;

  /**
   * `colors` are in the order of the areas, from the bottom. Without `format`, the chart has no axes. It is at least
   * as high as `lowestTop`.
   */
  constructor(canvas, colors, format, lowestTop = format ? EMPTY_TOP : 1e-9) {
    this.#lowestTop = lowestTop;
    this.#canvas = canvas;
    this.#colors = colors;
    this.#format = format;
    this.#isSmall = !format;
    canvas.setAttribute("role", "img");
  }

  /** Adds a sample with one value per area. `null` is a gap. */
  push(values, label) {
    this.#recent.push(values);
    if (this.#recent.length > SAMPLES_MAX) this.#recent.shift();
    if (label) this.#canvas.setAttribute("aria-label", label);
  }

  /** Shows a history of samples. `null` shows the samples of the page again. */
  showHistory(samples, secondsPerSample) {
    this.#history = samples;
    this.#secondsPerSample = samples ? secondsPerSample : 1;
  }

  get #samples() {
    return this.#history ?? this.#recent;
  }

  draw() {
    const { pen, width, height } = prepare(this.#canvas);
    const sums = this.#samples.filter(Boolean).map((values) => values.reduce((a, b) => a + b, 0));
    const top = roundUp(Math.max(...sums, this.#lowestTop) * 1.05);
    const area = this.#isSmall
      ? { left: 0, top: 2, right: width, bottom: height - 1 }
      : { left: 56, top: 8, right: width - 2, bottom: height - 20 };
    const shown = Math.max(SAMPLES_MIN, this.#samples.length);
    if (!this.#isSmall) this.#axes(pen, area, top, shown);
    const step = (area.right - area.left) / (shown - 1);
    const x = (index) => area.right - (this.#samples.length - 1 - index) * step;
    const y = (value) => area.bottom - (value / top) * (area.bottom - area.top);
    for (let layer = this.#colors.length - 1; layer >= 0; layer -= 1) {
      const sum = (values) => values.slice(0, layer + 1).reduce((a, b) => a + b, 0);
      this.#layer(pen, style(this.#colors[layer]), x, (values) => y(sum(values)), area.bottom);
    }
  }

  #axes(pen, area, top, shown) {
    pen.font = "11px system-ui, sans-serif";
    pen.fillStyle = style("--muted");
    pen.strokeStyle = style("--line");
    pen.lineWidth = 1;
    pen.textAlign = "right";
    pen.textBaseline = "middle";
    for (const part of [0, 0.5, 1]) {
      const y = Math.round(area.bottom - part * (area.bottom - area.top)) + 0.5;
      pen.beginPath();
      pen.moveTo(area.left, y);
      pen.lineTo(area.right, y);
      pen.stroke();
      pen.fillText(part === 0 ? "0" : this.#format(top * part), area.left - 8, y);
    }
    pen.textBaseline = "alphabetic";
    pen.fillText("now", area.right, area.bottom + 15);
    pen.textAlign = "left";
    const seconds = shown * this.#secondsPerSample;
    const span = seconds < 600 ? `${seconds} s` : `${Math.round(seconds / 60)} min`;
    pen.fillText(`${span} ago`, area.left, area.bottom + 15);
  }

  #layer(pen, color, x, y, bottom) {
    // Gaps separate areas.
    let run = [];
    const flush = () => {
      if (run.length > 0) this.#area(pen, color, run, bottom);
      run = [];
    };
    this.#samples.forEach((values, index) => {
      if (values) run.push([x(index), y(values)]);
      else flush();
    });
    flush();
  }

  #area(pen, color, points, bottom) {
    const [first, last] = [points[0], points[points.length - 1]];
    const line = new Path2D();
    points.forEach(([x, y], index) => (index === 0 ? line.moveTo(x, y) : line.lineTo(x, y)));
    if (points.length === 1) line.lineTo(first[0] + 1, first[1]);
    const filled = new Path2D(line);
    filled.lineTo(last[0], bottom);
    filled.lineTo(first[0], bottom);
    pen.fillStyle = color;
    // Areas are drawn from top to bottom, each covers the previous one.
    if (!this.#isSmall) {
      pen.fillStyle = style("--card");
      pen.fill(filled);
      pen.fillStyle = color;
    }
    pen.globalAlpha = this.#isSmall ? 0.15 : 0.4;
    pen.fill(filled);
    pen.globalAlpha = 1;
    pen.strokeStyle = color;
    pen.lineWidth = 1.5;
    pen.stroke(line);
  }
}

/** Without red, the colour of failures. */
const HUES = [205, 32, 150, 280, 90, 245, 50, 175, 320];

/** The colour with this index. */
export function groupColor(position) {
  const isDark = matchMedia("(prefers-color-scheme: dark)").matches;
  const hue = HUES[position % HUES.length];
  const shade = Math.floor(position / HUES.length) % 3;
  return `hsl(${hue} 48% ${(isDark ? 52 : 50) + (shade - (shade > 1 ? 3 : 0)) * 13}%)`;
}

const STEPS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/**
 * The slot map: one square per slot, with the colour of its group and a pattern for its state. Clicks, taps
 * and the arrow keys select a slot.
 */
export class SlotMap {
  #canvas;
  #count;
  #onPoint;
  #slots = [];

  /** The selected slot, if any. */
  selected;

  /** Calls `onPoint` with the slot under the pointer, or with the selected slot. */
  constructor(canvas, count, onPoint) {
    this.#canvas = canvas;
    this.#count = count;
    this.#onPoint = onPoint;
    canvas.tabIndex = 0;
    canvas.addEventListener("pointermove", (event) => onPoint(this.#at(event)));
    canvas.addEventListener("pointerleave", () => onPoint(this.selected));
    canvas.addEventListener("pointerdown", (event) => this.select(this.#at(event)));
    canvas.addEventListener("keydown", (event) => this.#onKey(event));
  }

  /** Shows an array of slots: `{ color, state }`. */
  show(slots) {
    this.#slots = slots;
    this.draw();
  }

  select(number) {
    this.selected = number;
    this.#onPoint(number);
    this.draw();
  }

  #onKey(event) {
    const step = STEPS[event.key];
    if (!step && event.key !== "Escape") return;
    event.preventDefault();
    if (!step) return this.select();
    const next = (this.selected ?? -step[0]) + step[0] + step[1] * this.#columns();
    if (next >= 0 && next < this.#count) this.select(next);
  }

  #columns() {
    return this.#canvas.clientWidth < 600 ? 32 : 64;
  }

  #at(event) {
    const box = this.#canvas.getBoundingClientRect();
    const columns = this.#columns();
    const side = box.width / columns;
    const column = Math.min(columns - 1, Math.floor((event.clientX - box.left) / side));
    const row = Math.floor((event.clientY - box.top) / this.#rowHeight(side));
    return Math.min(this.#count - 1, row * columns + column);
  }

  #rowHeight(side) {
    return Math.min(side, 14);
  }

  draw() {
    const columns = this.#columns();
    const side = this.#canvas.clientWidth / columns;
    const rowHeight = this.#rowHeight(side);
    const height = Math.ceil((this.#count / columns) * rowHeight);
    this.#canvas.style.height = `${height}px`;
    const { pen } = prepare(this.#canvas, height);
    const place = (number) => [(number % columns) * side, Math.floor(number / columns) * rowHeight];
    this.#slots.forEach(({ color, state }, number) => {
      drawSlot(pen, ...place(number), side - 1.5, rowHeight - 1.5, color, state);
    });
    if (this.selected === undefined) return;
    const [x, y] = place(this.selected);
    pen.strokeStyle = style("--text");
    pen.lineWidth = 2;
    pen.strokeRect(x, y, side - 1.5, rowHeight - 1.5);
  }
}

/**
 * Draws a slot. Offline: an empty frame; failing: a red cross; held: two bars, like a pause symbol; locked and
 * migrating: hatched.
 */
export function drawSlot(pen, x, y, width, height, color, state) {
  if (state === "offline") {
    pen.strokeStyle = style("--offline");
    pen.lineWidth = 1;
    pen.strokeRect(x + 0.5, y + 0.5, width - 1, height - 1);
    return;
  }
  pen.fillStyle = state === "failing" ? style("--bad") : color;
  pen.fillRect(x, y, width, height);
  if (state === "normal") return;
  if (state === "failing") {
    pen.strokeStyle = style("--card");
    pen.lineWidth = 1.5;
    pen.beginPath();
    for (const [from, to] of [[0.25, 0.75], [0.75, 0.25]]) {
      pen.moveTo(x + width * 0.25, y + height * from);
      pen.lineTo(x + width * 0.75, y + height * to);
    }
    pen.stroke();
    return;
  }
  if (state === "held") {
    const bar = Math.max(2, width / 6);
    pen.fillStyle = style("--card");
    for (const left of [width / 2 - 1.5 * bar, width / 2 + 0.5 * bar]) {
      pen.fillRect(x + left, y + height / 5, bar, (height * 3) / 5);
    }
    return;
  }
  pen.save();
  pen.beginPath();
  pen.rect(x, y, width, height);
  pen.clip();
  pen.strokeStyle = style("--card");
  pen.lineWidth = 2;
  for (let offset = -height; offset < width; offset += 5) {
    pen.beginPath();
    pen.moveTo(x + offset, y + height);
    pen.lineTo(x + offset + height, y);
    pen.stroke();
  }
  pen.restore();
}
