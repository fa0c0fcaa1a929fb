// Draws the timeline on one canvas. From top to bottom it has the overview, the axis, the names of faults, the nodes,
// the tracks of operations, and the charts. A frame costs the same for any number of operations: it draws the
// operations in the window if they are few, and precomputed cells otherwise.

// Heights in pixels.
const OVERVIEW = 34;
const AXIS = 22;
const FAULTS = 16;
const NODE = 24;
const NODE_WITH_ARROWS = 46;
const VERSION = 15;
const LATENCY = 96;
const RATE = 44; // one chart each for reads and writes
const SPACE = 10;
const TRACKS_HEIGHT_MAX = 280;
const TRACK_MIN = 7;
const TRACK_MAX = 22;

const DIRECT_MAX = 10000; // up to this many operations in the window are drawn one by one
const LETTER_WIDTH = 6.7;
const MONO = "11px ui-monospace, 'SF Mono', Menlo, Consolas, 'DejaVu Sans Mono', monospace";
const SANS = "11px ui-sans-serif, system-ui, 'Segoe UI', Roboto, 'Noto Sans', 'Liberation Sans', sans-serif";
const SHADES = [
  "ok",
  "ok-box",
  "fail",
  "fail-text",
  "info",
  "bad",
  "bad-ground",
  "ink",
  "soft",
  "faint",
  "line",
  "line-strong",
  "surface",
  "sunken",
  "fault-ink",
  "lead",
  "lead-ink",
  "follow",
  "accent",
];

/**
 * Reads the theme's colours by name. `packed` has the same colours as pixels of an image (0xAABBGGRR), and `outcome`
 * those of the three outcomes. `indeterminate` is a hatched pattern, and `families` has the look of each fault family.
 */
function readPalette() {
  const style = getComputedStyle(document.documentElement);
  const palette = { packed: {} };
  const probe = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
  for (const name of SHADES) {
    palette[name] = style.getPropertyValue(`--${name}`).trim();
    probe.fillStyle = palette[name];
    probe.fillRect(0, 0, 1, 1);
    const [red, green, blue] = probe.getImageData(0, 0, 1, 1).data;
    palette.packed[name] = (255 << 24) | (blue << 16) | (green << 8) | red;
  }
  palette.outcome = [palette.ok, palette.fail, palette.info];
  palette.indeterminate = hatch(palette.info, 0.9, 2.4);
  palette.families = {};
  for (const path of document.querySelectorAll("[data-family]")) {
    palette.families[path.dataset.family] = readFaultFamily(path);
  }
  return palette;
}

/** Turns an SVG pattern of parts.html into a `pattern` for the nodes that a fault hits, and a `tint` for its band. */
function readFaultFamily(path) {
  const colour = path.getAttribute("stroke");
  const tile = el("canvas", { width: 8, height: 8 });
  const ctx = tile.getContext("2d");
  ctx.strokeStyle = colour;
  ctx.stroke(new Path2D(path.getAttribute("d")));
  return { colour, pattern: ctx.createPattern(tile, "repeat"), tint: `${colour}26` }; // 15 % opaque
}

/** A pattern of diagonal lines. */
function hatch(colour, alpha, width) {
  const tile = document.createElement("canvas");
  const size = 7;
  const ctx = tile.getContext("2d");
  tile.width = size;
  tile.height = size;
  ctx.strokeStyle = colour;
  ctx.globalAlpha = alpha;
  ctx.lineWidth = width;
  ctx.beginPath();
  for (const shift of [-size, 0, size]) {
    ctx.moveTo(shift - 2, size + 2);
    ctx.lineTo(shift + size + 2, -2);
  }
  ctx.stroke();
  return ctx.createPattern(tile, "repeat");
}

/** Computes the vertical layout, and resizes the canvas. state.tops.nodes and the like are the tops of the parts. */
function layOut(state) {
  const { model, tracks } = state;
  const width = byId("plots").clientWidth;
  state.gutter = width < 520 ? 44 : 66; // the room for names, on the left
  state.plotWidth = Math.max(60, width - state.gutter - 16); // the width of the time axis
  state.trackHeight = clamp(Math.floor(TRACKS_HEIGHT_MAX / Math.max(1, tracks.length)), TRACK_MIN, TRACK_MAX);
  state.tracksAreaHeight = Math.min(TRACKS_HEIGHT_MAX, Math.max(2, tracks.length) * state.trackHeight);
  state.nodeHeight = state.messages ? NODE_WITH_ARROWS : NODE; // arrows need room
  if (model.nodes.some((node) => node.versions)) state.nodeHeight = NODE + VERSION;

  const heights = {
    overview: OVERVIEW + 4,
    axis: AXIS,
    faults: model.faults.length ? FAULTS : 0,
    nodes: model.nodes.length ? model.nodes.length * state.nodeHeight + SPACE : 0,
    tracks: state.tracksAreaHeight + SPACE,
    latency: model.timed ? LATENCY + SPACE : 0,
    rate: model.timed ? 2 * RATE : 0,
  };
  state.tops = {};
  let y = 0;
  for (const [part, height] of Object.entries(heights)) {
    state.tops[part] = y;
    y += height;
  }
  state.height = y + 2;

  const canvas = byId("canvas");
  state.ratio = Math.min(2, window.devicePixelRatio || 1);
  canvas.style.height = `${state.height}px`;
  canvas.width = Math.round(width * state.ratio);
  canvas.height = Math.round(state.height * state.ratio);

  // The scroll bar of the tracks belongs to an empty element that is as tall as all tracks together.
  const scroller = byId("scroller");
  const allTracksHeight = tracks.length * state.trackHeight;
  scroller.hidden = allTracksHeight <= state.tracksAreaHeight;
  scroller.style.top = `${state.tops.tracks}px`;
  scroller.style.height = `${state.tracksAreaHeight}px`;
  byId("spacer").style.height = `${allTracksHeight}px`;
  state.scroll = scroller.hidden ? 0 : scroller.scrollTop;
}

/** Draws one frame. */
function paint(state) {
  const { ctx, tops, gutter, plotWidth, model, palette, height } = state;
  ctx.setTransform(state.ratio, 0, 0, state.ratio, 0, 0);
  ctx.fillStyle = palette.surface;
  ctx.fillRect(0, 0, plotWidth + gutter + 16, height);
  ctx.textBaseline = "middle";
  drawOverview(state, ctx);
  drawAxis(state, ctx);
  withClip(ctx, gutter, tops.faults, plotWidth, height - tops.faults, () => drawBands(state, ctx));
  model.nodes.forEach((node, place) => drawNode(state, ctx, node, tops.nodes + place * state.nodeHeight));
  if (state.messages)
    withClip(ctx, gutter, tops.nodes, plotWidth, tops.tracks - tops.nodes, () => drawMessages(state, ctx));
  drawTracks(state, ctx);
  if (model.timed) drawCharts(state, ctx);
}

/** Returns a cleared scratch image that is at least this wide. It is reused between frames. */
function takeScratchImage(state, name, minimumWidth, height) {
  let scratch = state.buffers[name];
  if (!scratch || scratch.width < minimumWidth || scratch.height !== height) {
    const canvas = document.createElement("canvas");
    const width = Math.ceil(minimumWidth / 256) * 256;
    canvas.width = width;
    canvas.height = height;
    const ctx = canvas.getContext("2d");
    const image = ctx.createImageData(width, height);
    scratch = { width, height, canvas, ctx, image, pixels: new Uint32Array(image.data.buffer) };
    state.buffers[name] = scratch;
  }
  scratch.pixels.fill(0);
  return scratch;
}

/** Calls `draw`, which can then only draw inside the rectangle. */
function withClip(ctx, x, y, width, height, draw) {
  ctx.save();
  ctx.beginPath();
  ctx.rect(x, y, width, height);
  ctx.clip();
  draw();
  ctx.restore();
}

/** Adds a circle to a new path. An arc of 7 radians is a little more than a full turn. */
function traceCircle(ctx, x, y, radius) {
  ctx.beginPath();
  ctx.arc(x, y, radius, 0, 7);
}

/** Draws text truncated to the available width, or nothing if too little of it fits. */
function drawText(ctx, text, x, y, room, colour, font = SANS) {
  const letters = Math.floor(room / LETTER_WIDTH);
  if (letters < Math.min(text.length, 3)) return;
  ctx.font = font;
  ctx.textAlign = "left";
  ctx.fillStyle = colour;
  ctx.fillText(text.length <= letters ? text : `${text.slice(0, letters - 1)}…`, x, y);
}

/** Draws as many whole words of a text as fit, which may be none. */
function drawWords(ctx, text, x, y, room, colour) {
  ctx.font = SANS;
  const words = text.split(" ");
  let label = text;
  while (words.length && ctx.measureText(label).width > room) {
    words.pop();
    label = `${words.join(" ")}…`;
  }
  if (words.length) drawText(ctx, label, x, y, Infinity, colour);
}

/** Draws a name into the gutter. A long one keeps its last character, which is often a number. */
function drawName(ctx, text, y, colour) {
  ctx.font = SANS;
  ctx.textAlign = "left";
  ctx.fillStyle = colour;
  ctx.fillText(text.length > 9 ? `${text.slice(0, 7)}…${text.at(-1)}` : text, 0, y);
}

/**
 * Returns a canvas with the whole run: activity, unsuccessful operations and anomalies. It is drawn only after a
 * change.
 */
function renderOverview(state) {
  const { model, palette, plotWidth, whole } = state;
  const key = [plotWidth, state.ratio, ...model.faults.map((fault) => Number(state.hidden.has(fault)))].join();
  const cached = state.overview;
  if (cached?.whole === whole && cached.palette === palette && cached.key === key) return cached.canvas;

  const canvas = document.createElement("canvas");
  canvas.width = Math.round(plotWidth * state.ratio);
  canvas.height = OVERVIEW * state.ratio;
  state.overview = { whole, palette, key, canvas };
  const ctx = canvas.getContext("2d");
  const toX = (moment) => ((moment - model.first) / (model.last - model.first)) * plotWidth;
  ctx.scale(state.ratio, state.ratio);
  ctx.fillStyle = palette.sunken;
  ctx.fillRect(0, 0, plotWidth, OVERVIEW);
  for (const fault of model.faults) {
    if (state.hidden.has(fault)) continue;
    ctx.fillStyle = palette.families[fault.family].tint;
    const left = toX(fault.start);
    ctx.fillRect(left, 0, Math.max(1, toX(fault.stop ?? model.last) - left), OVERVIEW);
  }
  ctx.fillStyle = palette.bad;
  for (const anomaly of model.allAnomalies) {
    if (anomaly.row >= 0) ctx.fillRect(toX(model.start[anomaly.row]) - 1, 0, 2, OVERVIEW);
  }
  drawActivity(state, ctx);
  return canvas;
}

/** Draws the overview's bars: successes from the bottom by their number, and the other outcomes as ticks at the top. */
function drawActivity({ palette, plotWidth, whole }, ctx) {
  const { columns, rate } = whole;
  const columnWidth = plotWidth / columns;
  const columnsPerBar = Math.max(1, Math.round(2 / columnWidth));
  const bars = Math.ceil(columns / columnsPerBar);
  const sums = new Float64Array(3 * bars); // indexed by [outcome, bar]
  for (let outcome = OK; outcome <= INFO; outcome++) {
    for (let column = 0; column < columns; column++) {
      const cell = outcome * columns + column;
      sums[outcome * bars + Math.floor(column / columnsPerBar)] += rate[cell] + rate[WRITE * 3 * columns + cell];
    }
  }
  const scale = findBarScale(sums.subarray(0, bars));
  const barWidth = columnsPerBar * columnWidth - 0.4;
  for (let outcome = OK; outcome <= INFO; outcome++) {
    ctx.fillStyle = palette.outcome[outcome];
    for (let bar = 0; bar < bars; bar++) {
      const count = sums[outcome * bars + bar];
      if (!count) continue;
      const x = bar * columnsPerBar * columnWidth;
      if (outcome === OK) {
        const height = Math.max(1, Math.min(1, count / scale) * (OVERVIEW - 14));
        ctx.fillRect(x, OVERVIEW - height, Math.max(0.8, barWidth), height);
      } else {
        ctx.fillRect(x, 6 * outcome - 4, Math.max(2, barWidth), 5);
      }
    }
  }
}

/** Draws the whole run, with a frame around the window. */
function drawOverview(state, ctx) {
  const { model, view, palette, gutter, plotWidth } = state;
  const scale = plotWidth / (model.last - model.first);
  const left = gutter + (view.from - model.first) * scale;
  const right = Math.max(left + 3, gutter + (view.to - model.first) * scale);
  ctx.drawImage(renderOverview(state), gutter, 0, plotWidth, OVERVIEW);
  ctx.globalAlpha = 0.7;
  ctx.fillStyle = palette.surface;
  ctx.fillRect(gutter, 0, left - gutter, OVERVIEW);
  ctx.fillRect(right, 0, gutter + plotWidth - right, OVERVIEW);
  ctx.globalAlpha = 1;
  ctx.strokeStyle = palette.soft;
  ctx.lineWidth = 1;
  ctx.strokeRect(Math.round(left) + 0.5, 0.5, Math.round(right - left) - 1, OVERVIEW - 1);
  drawName(ctx, "all", OVERVIEW / 2, palette.faint);
}

/** The value at the top of a bar chart: its tallest bar, unless there are a few outliers, which are then clipped. */
function findBarScale(bars) {
  const sorted = Float64Array.from(bars).sort();
  const tallest = sorted.at(-1) ?? 1;
  const usual = sorted[Math.floor((sorted.length - 1) * 0.97)] ?? 1;
  const hasOutliers = tallest > 2.5 * usual && usual > 0;
  return Math.max(1e-9, hasOutliers ? usual * 1.2 : tallest);
}

/**
 * The step of an axis that shows `span` in `pixels`: 1, 2 or 5 times a power of ten, with `room` pixels between marks.
 */
function niceStep(span, pixels, room = 96) {
  const rough = (span * room) / Math.max(1, pixels);
  const power = 10 ** Math.floor(Math.log10(rough));
  return power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
}

/** The moments in the window that get a mark on the axis, and the step between them. */
function listTicks({ view, plotWidth }) {
  const step = Math.max(niceStep(view.to - view.from, plotWidth), 1);
  const moments = [];
  for (let moment = Math.ceil(view.from / step) * step; moment <= view.to; moment += step) moments.push(moment);
  return { moments, step };
}

function drawAxis(state, ctx) {
  const { model, palette, gutter, plotWidth, tops } = state;
  const { moments, step } = listTicks(state);
  ctx.font = SANS;
  for (const moment of moments) {
    const x = Math.round(state.x(moment));
    ctx.fillStyle = palette.line;
    ctx.fillRect(x, tops.axis + AXIS - 5, 1, state.height);
    ctx.fillStyle = palette.faint;
    if (x < gutter + 24) ctx.textAlign = "left";
    else if (x > gutter + plotWidth - 24) ctx.textAlign = "right";
    else ctx.textAlign = "center";
    ctx.fillText(momentText(model, moment, step), x, tops.axis + 9);
  }
}

/** The faults in the window that the reader has not switched off. */
function listVisibleFaults({ model, hidden, view }) {
  return model.faults.filter((fault) => !hidden.has(fault) && isActiveBetween(fault, view.from, view.to));
}

/** Draws a band behind everything for each fault. Its name begins where the band of the fault before it ends. */
function drawBands(state, ctx) {
  const { palette, tops, model, gutter } = state;
  let previousRight = 0;
  for (const fault of listVisibleFaults(state)) {
    const left = state.x(fault.start);
    const right = Math.max(left + 1, state.x(fault.stop ?? model.last));
    ctx.fillStyle = palette.families[fault.family].tint;
    ctx.fillRect(left, tops.faults, right - left, state.height);
    const textLeft = Math.max(left, gutter, previousRight);
    const room = right - textLeft - 6;
    drawWords(ctx, faultText(fault), textLeft + 4, tops.faults + FAULTS / 2, room, palette["fault-ink"]);
    previousRight = Math.max(previousRight, right);
  }
}
