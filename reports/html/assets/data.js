// Unpacks what `reports/html/packing.py` packed. Whatever comes out of here is shown with textContent or fillText only,
// never as markup.

const byId = (id) => document.getElementById(id);
const FAIL = 1, INFO = 2, RUNNING = 3;
const OUTCOMES = ["succeeded", "failed", "unknown", "unknown"], SHORT = ["ok", "fail", "info", "info"];
const MEANING = [
  "It happened, once, between its start and its end.",
  "It did not happen, and never will.",
  "It may have happened, at any time from its start on, or not at all.",
  "It was never answered. It may have happened, at any time from its start on, or not at all.",
];

/** An element with attributes and children; a string becomes text. */
function el(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "onclick") made.addEventListener("click", value);
    else if (value !== undefined) made.setAttribute(name, value);
  }
  made.append(...children);
  return made;
}

/** Unpacks base64 of deflated bytes. They are written straight to the stream: a Blob would pass through another process. */
async function inflated(base64) {
  const bytes = Uint8Array.fromBase64 ? Uint8Array.fromBase64(base64) : Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));
  const stream = new DecompressionStream("deflate-raw"), writer = stream.writable.getWriter();
  Promise.all([writer.write(bytes), writer.close()]).catch(() => {}); // the reader gets the same error
  return new Uint8Array(await new Response(stream.readable).arrayBuffer());
}

/** Adds a property that is computed when it is first used. */
function addLazily(model, name, compute) {
  const keep = (value) => { Object.defineProperty(model, name, { value, writable: true }); return value; };
  Object.defineProperty(model, name, { configurable: true, get: () => keep(compute()) });
}

/** One column from its byte planes, lowest byte first; differences are summed up again. */
function numbersOf(line, { offset, rows, width, difference }) {
  const bytes = line.subarray(offset, offset + rows * width);
  if (width === 1 && !difference) return bytes;
  const none = new Uint8Array(rows), [a, b, c] = [0, 1, 2].map((number) => (number < width ? bytes.subarray(number * rows, (number + 1) * rows) : none)), low = new Int32Array(rows);
  for (let row = 0; row < rows; row++) low[row] = a[row] | (b[row] << 8) | (c[row] << 16);
  if (width <= 3 && !difference) return low;
  const numbers = new Float64Array(rows);
  if (width <= 3) {
    for (let row = 0, sum = 0; row < rows; row++) numbers[row] = sum += (low[row] >>> 1) ^ -(low[row] & 1); // 0, -1, 1, -2, 2, ...
    return numbers;
  }
  numbers.set(low);
  for (let number = 3; number < width; number++) {
    const high = bytes.subarray(number * rows, (number + 1) * rows), weight = 256 ** number;
    for (let row = 0; row < rows; row++) numbers[row] += high[row] * weight;
  }
  if (difference) for (let row = 0, sum = 0; row < rows; row++) numbers[row] = sum += numbers[row] % 2 ? -(numbers[row] + 1) / 2 : numbers[row] / 2;
  return numbers;
}

/** Texts that are built on demand, each from a pattern and the numbers for its placeholders. */
class Texts {
  constructor(patterns, codes, numbers) {
    this.patterns = patterns;
    this.codes = codes;
    this.numbers = numbers;
    this.length = codes.length;
    const holes = patterns.map((pattern) => pattern.split("\u0001").length - 1);
    this.first = new Uint32Array(codes.length);
    for (let code = 1; code < codes.length; code++) this.first[code] = this.first[code - 1] + holes[codes[code - 1]];
  }

  at(code) {
    let next = this.first[code];
    return (this.patterns[this.codes[code]] ?? "").replaceAll("\u0001", () => this.numbers[next++]);
  }

  all() {
    return Array.from({ length: this.length }, (_, code) => this.at(code));
  }
}

/** The model: facts, columns and texts. `whenDrawable` is called once there is enough for a first picture. */
async function load(whenDrawable) {
  const model = JSON.parse(byId("data").textContent), packed = byId("columns").firstChild.data.split("\n"), layout = model.columns, lines = [];
  const column = (name) => numbersOf(lines[layout[name].line], layout[name]);
  const add = async (line) => {
    lines[line] = await inflated(packed[line]);
    for (const [name, { patterns }] of Object.entries(layout)) {
      const place = layout[patterns ? `${name}.pattern` : name];
      if (place.line === line) addLazily(model, name, () => (patterns ? new Texts(patterns, column(`${name}.pattern`), column(`${name}.number`)) : column(name)));
    }
  };
  await add(0);
  Object.assign(model, { n: model.rows, whole: { from: model.first, slice: (model.last - model.first) / model.slices, columns: model.slices, rate: model.rate, latency: model.latency } });
  measure(model);
  whenDrawable(model);
  await add(1);
  return model;
}

/** Derives times in microseconds, the anomalies, and the long operations that a search by start time would miss. */
function measure(model) {
  const { n, start, took: packed, unit } = model, end = new Float64Array(n), took = new Float64Array(n);
  const last = Math.max(model.last + Math.ceil((model.last - model.first) / 200), model.first + 1); // the last one is not at the very edge
  for (let row = 0; row < n; row++) {
    const begun = start[row] * unit, length = packed[row] ? (packed[row] - 1) * unit : -1;
    start[row] = begun;
    took[row] = length;
    end[row] = length < 0 ? last : begun + length;
  }
  Object.assign(model, { last, took, end, reach: (last - model.first) / 400 });
  addLazily(model, "level", () => Float32Array.from(took, (length) => (length < 0 ? -1 : levelOf(model, length))));
  if (!model.timed) model.faults = [];
  do {
    model.reach *= 2;
    model.long = [];
    for (let row = 0, { reach, long } = model; row < n; row++) if (end[row] - start[row] > reach) long.push(row);
  } while (model.long.length > 5000 && model.reach < last - model.first);
  model.anomalyOf = new Map();
  for (const [number, anomaly] of model.anomalies.entries()) {
    anomaly.number = number + 1;
    anomaly.rows = anomaly.ops.map((index) => rowWith(model, index)).filter((row) => row >= 0);
    anomaly.row = anomaly.culprit === null ? anomaly.rows[0] ?? -1 : rowWith(model, anomaly.culprit);
    for (const row of anomaly.rows) if (!model.anomalyOf.has(row) || (row === anomaly.row && model.anomalyOf.get(row).row !== row)) model.anomalyOf.set(row, anomaly);
  }
}

/** The row of the operation with this index, or -1. Indices are sorted, except where a clock went backwards. */
function rowWith({ n, index: indices }, index) {
  const row = firstAtLeast(n, (at) => indices[at] >= index);
  return indices[row] === index ? row : indices.indexOf(index);
}

/** A latency's position on the run's logarithmic scale, from 0 to 1. */
const levelOf = ({ low, high }, took) => Math.max(0, Math.min(1, (Math.log10(Math.max(1, took)) - low) / (high - low)));

/** Binary search: the first of 0..n-1 for which a monotonic predicate holds; n if there is none. */
function firstAtLeast(n, holds) {
  let low = 0, high = n;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (holds(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** Rows that may be under way between two moments: [first, after the last], besides `model.long`. */
const rowsBetween = (model, from, to) => [
  firstAtLeast(model.n, (row) => model.start[row] >= from - model.reach), firstAtLeast(model.n, (row) => model.start[row] > to),
];

/** Counts operations by outcome and slice, and by latency, as `_pack_histograms` in `reports/html/operations.py` does. */
function counted(model, mask, from, slice, columns) {
  const { start, level, end, status, bins } = model, rate = new Uint32Array(3 * columns), latency = new Uint32Array(3 * columns * bins);
  const [first, after] = rowsBetween(model, from, from + slice * columns);
  const add = (row) => {
    if (level[row] < 0 || !mask[row]) return;
    const rank = status[row], begun = Math.floor((start[row] - from) / slice), ended = Math.floor((end[row] - from) / slice);
    if (ended >= 0 && ended < columns) rate[rank * columns + ended]++;
    if (begun >= 0 && begun < columns) latency[(rank * columns + begun) * bins + Math.min(bins - 1, Math.floor(level[row] * bins))]++;
  };
  for (let row = first; row < after; row++) add(row);
  for (const row of model.long) if (row < first) add(row);
  return { from, slice, columns, rate, latency };
}

// ── words ──────────────────────────────────────────────────────────────────────────────────────────────────────────

const countText = (number) => String(+number.toFixed(3)).replace(/\B(?=(\d{3})+(?!\d))/g, ",");

function durationText(us) {
  if (us < 0) return "unknown";
  for (const [size, unit] of [[1e6, "s"], [1e3, "ms"]]) if (us >= size) return `${Number((us / size).toPrecision(3))} ${unit}`;
  return `${Math.round(us)} µs`;
}

/** A length on the time axis of this history. */
const lengthText = (model, length) => (model.timed ? durationText(length) : length < 0 ? "unknown" : `${countText(length)} events`);

/** A moment with as many digits as a step needs. */
function momentText(model, moment, step = 1000) {
  if (!model.timed) return `event ${countText(Math.round(moment))}`;
  const digits = Math.min(6, Math.max(0, Math.ceil(6 - Math.log10(Math.max(1, step)) - 1e-9)));
  return `${(moment / 1e6).toFixed(digits)} s`;
}

/** Plain words stay bare, all else is JSON, as in the terminal. */
function valueText(model, code, brief = false) {
  const text = model.values.at(code);
  return text === "null" ? nothingText(brief) : /^"[\p{L}\p{N}_-]+"$/u.test(text) ? text.slice(1, -1) : text;
}

function nameText(texts, code) {
  const text = texts.at(code);
  return text === "null" ? "" : text;
}

/** An operation's result and session. In the columns, 0 means the same as its argument or its process. */
const resultOf = (model, row) => (model.result[row] ? model.result[row] - 1 : model.argument[row]);
const sessionOf = (model, row) => (model.session[row] ? model.session[row] - 1 : model.process[row]);

const clientText = (model, code) => (/^\d+$/.test(model.names.at(code)) ? `p${model.names.at(code)}` : model.names.at(code));

/** The steps of a transaction in words; null for anything else. */
function stepsText(text, brief = false) {
  try {
    return JSON.parse(text).map((step) => stepText(step, brief)).join(", ");
  } catch {
    return null;
  }
}

/** "read x: 1", "read a to d: {}", "write 2 to y". `brief` is for little room: "r x: 1". */
function stepText([f, key, value], brief = false) {
  if (["poll", "delete", "rebalance"].includes(f)) return `${verbText(f, brief)} ${JSON.stringify(key) ?? ""}`;
  const subject = f === "rr" ? key.join(" to ") : f === "rp" ? `all values ${key.join(" ")}` : key;
  if (["r", "read", "rr", "rp"].includes(f)) return `${verbText("read", brief)} ${subject}: ${value === null ? nothingText(brief) : JSON.stringify(value)}`;
  return `${verbText(f === "w" ? "write" : f, brief)} ${JSON.stringify(value)} to ${key}`;
}

const verbText = (f, brief) => (brief && /^[a-z]+$/.test(f) ? f[0] : f);
const nothingText = (brief) => (brief ? "–" : "nothing");

/** "write 5", "read: nothing", "change 3 to 5". `brief` is for little room: "w 5", "r –", "3→5". */
function operationText(model, row, brief = false) {
  const f = model.fs.at(model.f[row]), argument = model.argument[row], result = resultOf(model, row);
  const verb = verbText(f, brief);
  const asked = argument ? valueText(model, argument, brief) : "";
  const answered = model.status[row] === 0 ? valueText(model, result, brief) : "";
  if (f === "txn") return stepsText(answered || asked, brief) ?? `${verb} ${answered || asked}`;
  if (!argument) return answered ? `${verb}${brief ? "" : ":"} ${answered}` : f;
  const pair = f === "cas" && /^\[([^,[\]{}]*),([^,[\]{}]*)\]$/.exec(asked);
  if (pair) {
    const old = pair[1] === "null" ? nothingText(brief) : pair[1];
    return brief ? `${old}→${pair[2]}` : `change ${old} to ${pair[2]}`;
  }
  return answered && result !== argument && result ? `${verb} ${asked}: ${answered}` : `${verb} ${asked}`;
}
