// Unpacks what `reports/html/packing.py` packed into the "model", which all other scripts read.
//
// The model stores the operations as columns. A "row" is the number of an operation in order of start time, so
// model.start[row] and model.end[row] are its times in microseconds, and model.status[row] is its outcome. A column
// such as model.key holds codes, and a list of texts such as model.keys holds what they stand for.
//
// A history is not trusted: its texts are shown with textContent or fillText only, never as markup.

const byId = (id) => document.getElementById(id);

// The values of model.status. The fourth, 3, marks an operation that was never answered, and counts as INFO.
const OK = 0;
const FAIL = 1;
const INFO = 2;
const OUTCOMES = ["succeeded", "failed", "indeterminate", "indeterminate"];
const SHORT = ["ok", "fail", "info", "info"];
const MEANING = [
  "It happened, once, between its start and its end.",
  "It did not happen, and never will.",
  "It may have happened, at any time from its start on, or not at all.",
  "It was never answered. It may have happened, at any time from its start on, or not at all.",
];
// The values of model.access.
const READ = 0;
const WRITE = 1;
const EMPTY_POLL = 2;
const LONG_ROWS_MAX = 5000;

/** Creates an element with attributes and children. A string becomes text. */
function el(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "onclick") element.addEventListener("click", value);
    else if (value !== undefined) element.setAttribute(name, value);
  }
  element.append(...children);
  return element;
}

function decodeBase64(base64) {
  if (Uint8Array.fromBase64) return Uint8Array.fromBase64(base64);
  return Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
}

/** Unpacks deflated bytes. They are written straight to the stream: a Blob would pass through another process. */
async function inflate(base64) {
  const bytes = decodeBase64(base64);
  const stream = new DecompressionStream("deflate-raw");
  const writer = stream.writable.getWriter();
  Promise.all([writer.write(bytes), writer.close()]).catch(() => {}); // the reader gets the same error
  return new Uint8Array(await new Response(stream.readable).arrayBuffer());
}

/** Adds a property that is computed when it is first used. */
function addLazily(model, name, compute) {
  Object.defineProperty(model, name, {
    configurable: true,
    get() {
      const value = compute();
      Object.defineProperty(model, name, { value, writable: true });
      return value;
    },
  });
}

/**
 * Decodes one column from its `width` byte planes: first the lowest byte of every number, then the second, and so on.
 * With `difference`, the numbers are differences with the sign in the lowest bit: 0, 1, 2, 3 stand for 0, -1, 1, -2.
 */
function decodeColumn(line, { offset, rows, width, difference }) {
  const bytes = line.subarray(offset, offset + rows * width);
  if (width === 1 && !difference) return bytes;
  const zeros = new Uint8Array(rows);
  const plane = (number) => (number < width ? bytes.subarray(number * rows, (number + 1) * rows) : zeros);

  // Up to three bytes fit into integer arithmetic, which is much faster.
  const [first, second, third] = [0, 1, 2].map(plane);
  const low = new Int32Array(rows);
  for (let row = 0; row < rows; row++) low[row] = first[row] | (second[row] << 8) | (third[row] << 16);
  if (width <= 3 && !difference) return low;

  const numbers = new Float64Array(rows);
  let sum = 0;
  if (width <= 3) {
    for (let row = 0; row < rows; row++) {
      sum += (low[row] >>> 1) ^ -(low[row] & 1);
      numbers[row] = sum;
    }
    return numbers;
  }

  numbers.set(low);
  for (let number = 3; number < width; number++) {
    const high = plane(number);
    const weight = 256 ** number;
    for (let row = 0; row < rows; row++) numbers[row] += high[row] * weight;
  }
  if (!difference) return numbers;
  for (let row = 0; row < rows; row++) {
    const isNegative = numbers[row] % 2 === 1;
    sum += isNegative ? -(numbers[row] + 1) / 2 : numbers[row] / 2;
    numbers[row] = sum;
  }
  return numbers;
}

/** Texts that are built on demand, each from a pattern and the numbers for its placeholders (U+0001). */
class Texts {
  constructor(patterns, codes, numbers) {
    this.patterns = patterns;
    this.codes = codes; // by text: the number of its pattern
    this.numbers = numbers; // those of all texts, one text after another
    this.length = codes.length;
    const placeholderCounts = patterns.map((pattern) => pattern.split("\u0001").length - 1);
    this.first = new Uint32Array(codes.length); // by text: where its numbers begin
    for (let code = 1; code < codes.length; code++) {
      this.first[code] = this.first[code - 1] + placeholderCounts[codes[code - 1]];
    }
  }

  at(code) {
    const pattern = this.patterns[this.codes[code]] ?? "";
    let next = this.first[code];
    return pattern.replaceAll("\u0001", () => this.numbers[next++]);
  }

  all() {
    return Array.from({ length: this.length }, (_, code) => this.at(code));
  }
}

/** Builds the model. `whenDrawable` is called as soon as the first of the two packed lines allows a first picture. */
async function loadModel(whenDrawable) {
  const model = JSON.parse(byId("data").textContent);
  const packedLines = byId("columns").firstChild.data.split("\n");
  const layout = model.columns;
  const lines = [];
  const readColumn = (name) => decodeColumn(lines[layout[name].line], layout[name]);

  async function addLine(line) {
    lines[line] = await inflate(packedLines[line]);
    for (const [name, { patterns }] of Object.entries(layout)) {
      if (patterns && layout[`${name}.pattern`].line === line) {
        addLazily(model, name, () => new Texts(patterns, readColumn(`${name}.pattern`), readColumn(`${name}.number`)));
      } else if (!patterns && layout[name].line === line) {
        addLazily(model, name, () => readColumn(name));
      }
    }
  }

  await addLine(0);
  model.n = model.rows;
  model.whole = {
    from: model.first,
    slice: (model.last - model.first) / model.slices,
    columns: model.slices,
    rate: model.rate,
    latency: model.latency,
  };
  deriveTimes(model);
  findLongOperations(model);
  indexAnomalies(model);
  whenDrawable(model);
  await addLine(1);
  return model;
}

/** Converts times to microseconds, and adds model.end. An unanswered operation took -1, and ends with the run. */
function deriveTimes(model) {
  const { n, start, took: packedTook, unit } = model;
  const end = new Float64Array(n);
  const took = new Float64Array(n);
  // A margin, so that the last operation is not at the very edge.
  const last = Math.max(model.last + Math.ceil((model.last - model.first) / 200), model.first + 1);
  for (let row = 0; row < n; row++) {
    const begun = start[row] * unit;
    const length = packedTook[row] ? (packedTook[row] - 1) * unit : -1;
    start[row] = begun;
    took[row] = length;
    end[row] = length < 0 ? last : begun + length;
  }
  Object.assign(model, { last, took, end });
  addLazily(model, "level", () => Float32Array.from(took, (length) => (length < 0 ? -1 : levelOf(model, length))));
  if (!model.timed) model.faults = [];
}

/**
 * A search for the operations of a window looks back by model.reach. This lists the longer operations, which it would
 * miss, in model.long. The reach doubles until they are few.
 */
function findLongOperations(model) {
  const { n, start, end } = model;
  const runLength = model.last - model.first;
  let reach = runLength / 400;
  let long;
  do {
    reach *= 2;
    long = [];
    for (let row = 0; row < n; row++) {
      if (end[row] - start[row] > reach) long.push(row);
    }
  } while (long.length > LONG_ROWS_MAX && reach < runLength);
  model.reach = reach;
  model.long = long;
}

/**
 * Sets model.allAnomalies: the examples in model.anomalies, followed by all others. Each gets its number, its rows and
 * its decisive row. model.anomalyOf maps rows back to anomalies.
 */
function indexAnomalies(model) {
  const further = model.further.flatMap((kind) => kind.ops.map((index) => ({ ...kind, ops: [index], decisive_op: index })));
  model.allAnomalies = [...model.anomalies, ...further];
  model.anomalyOf = new Map();
  for (const [position, anomaly] of model.allAnomalies.entries()) {
    anomaly.number = position + 1;
    anomaly.rows = anomaly.ops.map((index) => findRow(model, index)).filter((row) => row >= 0);
    if (anomaly.decisive_op === null) anomaly.row = anomaly.rows[0] ?? -1;
    else anomaly.row = findRow(model, anomaly.decisive_op);
    for (const row of anomaly.rows) {
      // A row belongs to the first anomaly that it is decisive for, or else to the first that contains it.
      const earlier = model.anomalyOf.get(row);
      if (!earlier || (row === anomaly.row && earlier.row !== row)) model.anomalyOf.set(row, anomaly);
    }
  }
}

/** The row of the operation with this index, or -1. Indices are sorted, except where a clock went backwards. */
function findRow({ n, index: indices }, index) {
  const row = firstAtLeast(n, (at) => indices[at] >= index);
  return indices[row] === index ? row : indices.indexOf(index);
}

/** Limits a number to a range. If the range is empty, `low` wins. */
const clamp = (number, low, high) => Math.max(low, Math.min(high, number));

/** A latency's position on the run's logarithmic scale, from 0 to 1. */
const levelOf = ({ low, high }, took) => clamp((Math.log10(Math.max(1, took)) - low) / (high - low), 0, 1);

/** Binary search: the first of 0..n-1 for which a monotonic predicate holds; n if there is none. */
function firstAtLeast(n, holds) {
  let low = 0;
  let high = n;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (holds(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** The rows that may be under way between two moments, besides model.long: [first, one after the last]. */
function rowsBetween(model, from, to) {
  const first = firstAtLeast(model.n, (row) => model.start[row] >= from - model.reach);
  const after = firstAtLeast(model.n, (row) => model.start[row] > to);
  return [first, after];
}

/** Calls `visit` for every row that may be under way between two moments, in order, the long operations included. */
function visitRows(model, from, to, visit) {
  const [first, after] = rowsBetween(model, from, to);
  for (const row of model.long) {
    if (row < first) visit(row);
  }
  for (let row = first; row < after; row++) visit(row);
}

/** Whether a fault is active at some time between two moments. One that was never healed has no `stop`. */
const isActiveBetween = (fault, from, to) => fault.start <= to && (fault.stop ?? Infinity) >= from;

/** The fault types in the run, each once. */
const listFaultKinds = (model) => [...new Set(model.faults.map((fault) => fault.kind))];

/** An operation's result and session. In these columns, 0 means the same as its argument or its process. */
const resultOf = (model, row) => (model.result[row] ? model.result[row] - 1 : model.argument[row]);
const sessionOf = (model, row) => (model.session[row] ? model.session[row] - 1 : model.process[row]);

/** How many units of the model make one unit in a filter or an address: a second, or an event if there are no times. */
const unitOf = (model) => (model.timed ? 1e6 : 1);

/**
 * Counts the operations of `mask` in `columns` slices of time, as `reports/html/operations.py` does for the whole run.
 * `rate` is indexed by [access, outcome, slice of the end], and `latency` by [outcome, slice of the start, bin].
 */
function buildHistograms(model, mask, from, slice, columns) {
  const { start, level, end, status, access, bins } = model;
  const rate = new Uint32Array(2 * 3 * columns);
  const latency = new Uint32Array(3 * columns * bins);
  visitRows(model, from, from + slice * columns, (row) => {
    if (level[row] < 0 || !mask[row]) return;
    const outcome = status[row];
    const startColumn = Math.floor((start[row] - from) / slice);
    const endColumn = Math.floor((end[row] - from) / slice);
    if (endColumn >= 0 && endColumn < columns && access[row] !== EMPTY_POLL) {
      rate[(access[row] * 3 + outcome) * columns + endColumn]++;
    }
    if (startColumn >= 0 && startColumn < columns) {
      const bin = Math.min(bins - 1, Math.floor(level[row] * bins));
      latency[(outcome * columns + startColumn) * bins + bin]++;
    }
  });
  return { from, slice, columns, rate, latency };
}
