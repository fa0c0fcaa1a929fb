// Draws the timeline on one canvas: overview, axis, nodes, operations. A frame costs the same for any number of operations:
// it draws the operations in the window if they are few, and precomputed cells otherwise.

const OVERVIEW = 34, AXIS = 22, FAULTS = 16, NODE = 24, NODE_TALL = 46, VERSION = 15, LATENCY = 96, RATE = 56, SPACE = 10;
const LANES_TALL = 280, LANE_MIN = 7, LANE_MAX = 22, DIRECT = 10000, LABELS = 400, MESSAGES = 250;
const MONO = "11px ui-monospace, 'SF Mono', Menlo, Consolas, 'DejaVu Sans Mono', monospace";
const SANS = "11px ui-sans-serif, system-ui, 'Segoe UI', Roboto, 'Noto Sans', 'Liberation Sans', sans-serif";
const SHADES = ["ok", "ok-box", "fail", "fail-text", "info", "bad", "bad-ground", "ink", "soft", "faint", "line", "line-strong", "surface", "sunken", "fault", "fault-ground", "fault-ink", "lead", "lead-ink", "follow", "accent"];

/** Colours of the theme, by name; `packed`, the same as pixels; hatches for indeterminate operations and for nodes that are cut off. */
function readPalette() {
  const style = getComputedStyle(document.documentElement), palette = { packed: {} };
  const probe = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
  for (const name of SHADES) {
    palette[name] = style.getPropertyValue(`--${name}`).trim();
    probe.fillStyle = palette[name];
    probe.fillRect(0, 0, 1, 1);
    const [red, green, blue] = probe.getImageData(0, 0, 1, 1).data;
    palette.packed[name] = (255 << 24) | (blue << 16) | (green << 8) | red;
  }
  palette.outcome = [palette.ok, palette.fail, palette.info];
  palette.doubt = hatch(palette.info, 0.9, 2.4);
  palette.cut = hatch(palette.fault, 0.55, 1.2);
  return palette;
}

function hatch(colour, alpha, width) {
  const tile = document.createElement("canvas"), size = 7, ctx = tile.getContext("2d");
  tile.width = tile.height = size;
  ctx.strokeStyle = colour;
  ctx.globalAlpha = alpha;
  ctx.lineWidth = width;
  ctx.beginPath();
  for (const shift of [-size, 0, size]) { ctx.moveTo(shift - 2, size + 2); ctx.lineTo(shift + size + 2, -2); }
  ctx.stroke();
  return ctx.createPattern(tile, "repeat");
}

/** Computes the vertical layout (state.at.nodes and so on) and the height of the canvas. */
function layOut(state) {
  const { model, lanes } = state, wide = byId("plots").clientWidth, at = {};
  state.gutter = wide < 520 ? 44 : 66;
  state.plot = Math.max(60, wide - state.gutter - 16);
  state.laneHeight = Math.max(LANE_MIN, Math.min(LANE_MAX, Math.floor(LANES_TALL / Math.max(1, lanes.length))));
  let y = 0;
  const place = (name, height) => { at[name] = y; y += height; };
  place("overview", OVERVIEW + 4);
  place("axis", AXIS);
  place("faults", model.faults.length ? FAULTS : 0);
  state.nodeTall = state.messages ? NODE_TALL : NODE; // room for arrows
  if (model.nodes.some((node) => node.versions)) state.nodeTall = NODE + VERSION;
  place("nodes", model.nodes.length ? model.nodes.length * state.nodeTall + SPACE : 0);
  state.lanesTall = Math.min(LANES_TALL, Math.max(2, lanes.length) * state.laneHeight);
  place("lanes", state.lanesTall + SPACE);
  place("latency", model.timed ? LATENCY + SPACE : 0);
  place("rate", model.timed ? RATE : 0);
  Object.assign(state, { at, height: y + 2 });
  const canvas = byId("canvas"), ratio = Math.min(2, window.devicePixelRatio || 1), scroller = byId("scroller");
  canvas.style.height = `${state.height}px`;
  canvas.width = Math.round(wide * ratio);
  canvas.height = Math.round(state.height * ratio);
  state.ratio = ratio;
  const all = lanes.length * state.laneHeight;
  scroller.hidden = all <= state.lanesTall;
  scroller.style.top = `${at.lanes}px`;
  scroller.style.height = `${state.lanesTall}px`;
  byId("spacer").style.height = `${all}px`;
  state.scroll = scroller.hidden ? 0 : scroller.scrollTop;
}

/** One frame. */
function paint(state) {
  const { ctx, at, gutter, plot, model, palette, height } = state;
  ctx.setTransform(state.ratio, 0, 0, state.ratio, 0, 0);
  ctx.fillStyle = palette.surface;
  ctx.fillRect(0, 0, plot + gutter + 16, height);
  ctx.textBaseline = "middle";
  drawOverview(state, ctx);
  drawAxis(state, ctx);
  clipped(ctx, gutter, at.faults, plot, height - at.faults, () => drawBands(state, ctx));
  model.nodes.forEach((node, place) => drawNode(state, ctx, node, at.nodes + place * state.nodeTall));
  if (state.messages) clipped(ctx, gutter, at.nodes, plot, at.lanes - at.nodes, () => drawMessages(state, ctx));
  drawLanes(state, ctx);
  if (model.timed) drawCharts(state, ctx);
}

/** A cleared scratch image of at least this width, reused between frames. */
function buffer(state, name, least, height) {
  let found = state.buffers[name];
  if (!(found?.width >= least) || found.height !== height) {
    const canvas = document.createElement("canvas"), width = Math.ceil(least / 256) * 256;
    Object.assign(canvas, { width, height });
    const ctx = canvas.getContext("2d"), image = ctx.createImageData(width, height);
    found = state.buffers[name] = { width, height, canvas, ctx, image, pixels: new Uint32Array(image.data.buffer) };
  }
  found.pixels.fill(0);
  return found;
}

function clipped(ctx, x, y, width, height, draw) {
  ctx.save();
  ctx.beginPath();
  ctx.rect(x, y, width, height);
  ctx.clip();
  draw();
  ctx.restore();
}

/** Draws text truncated to the available width, or nothing if too little of it fits. */
function write(ctx, text, x, y, room, colour, font = SANS) {
  const letters = Math.floor(room / 6.7);
  if (letters < Math.min(text.length, 3)) return;
  ctx.font = font;
  ctx.textAlign = "left";
  ctx.fillStyle = colour;
  ctx.fillText(text.length <= letters ? text : `${text.slice(0, letters - 1)}…`, x, y);
}

function writeName(state, ctx, text, y, colour) {
  ctx.font = SANS;
  ctx.textAlign = "left";
  ctx.fillStyle = colour;
  ctx.fillText(text.length > 9 ? `${text.slice(0, 8)}…` : text, 0, y);
}

/** Draws the overview of the whole run once: activity, unsuccessful operations and anomalies. */
function overviewOf(state) {
  const { model, palette, plot, whole } = state, key = [plot, state.ratio, ...model.faults.map((fault) => Number(state.hidden.has(fault)))].join();
  if (state.overview?.whole === whole && state.overview.palette === palette && state.overview.key === key) return state.overview.canvas;
  const canvas = document.createElement("canvas"), { columns, rate } = whole, step = plot / columns, place = (moment) => ((moment - model.first) / (model.last - model.first)) * plot;
  Object.assign(canvas, { width: Math.round(plot * state.ratio), height: OVERVIEW * state.ratio });
  state.overview = { whole, palette, key, canvas };
  const ctx = canvas.getContext("2d");
  ctx.scale(state.ratio, state.ratio);
  ctx.fillStyle = palette.sunken;
  ctx.fillRect(0, 0, plot, OVERVIEW);
  ctx.fillStyle = palette["fault-ground"];
  for (const fault of model.faults) if (!state.hidden.has(fault)) ctx.fillRect(place(fault.start), 0, Math.max(1, place(fault.stop ?? model.last) - place(fault.start)), OVERVIEW);
  const wide = Math.max(1, Math.round(2 / step)), sums = new Float64Array(3 * Math.ceil(columns / wide)), bars = sums.length / 3;
  for (let rank = 0; rank < 3; rank++) for (let at = 0; at < columns; at++) sums[rank * bars + Math.floor(at / wide)] += rate[rank * columns + at];
  const most = usualHeight(sums.subarray(0, bars));
  for (let rank = 0; rank < 3; rank++) {
    ctx.fillStyle = palette.outcome[rank];
    for (let bar = 0; bar < bars; bar++) {
      const count = sums[rank * bars + bar];
      if (!count) continue;
      const tall = rank ? 5 : Math.max(1, Math.min(1, count / most) * (OVERVIEW - 14));
      ctx.fillRect(bar * wide * step, rank ? 6 * rank - 4 : OVERVIEW - tall, Math.max(rank ? 2 : 0.8, wide * step - 0.4), tall);
    }
  }
  ctx.fillStyle = palette.bad;
  for (const anomaly of model.anomalies) if (anomaly.row >= 0) ctx.fillRect(place(model.start[anomaly.row]) - 1, 0, 2, OVERVIEW);
  return canvas;
}

/** The whole run with the window as a frame. */
function drawOverview(state, ctx) {
  const { model, view, palette, gutter, plot } = state, scale = plot / (model.last - model.first);
  const left = gutter + (view.from - model.first) * scale, right = Math.max(left + 3, gutter + (view.to - model.first) * scale);
  ctx.drawImage(overviewOf(state), gutter, 0, plot, OVERVIEW);
  ctx.globalAlpha = 0.7;
  ctx.fillStyle = palette.surface;
  ctx.fillRect(gutter, 0, left - gutter, OVERVIEW);
  ctx.fillRect(right, 0, gutter + plot - right, OVERVIEW);
  ctx.globalAlpha = 1;
  ctx.strokeStyle = palette.soft;
  ctx.lineWidth = 1;
  ctx.strokeRect(Math.round(left) + 0.5, 0.5, Math.round(right - left) - 1, OVERVIEW - 1);
  writeName(state, ctx, "all", OVERVIEW / 2, palette.faint);
}

/** The scale of a bar chart: its tallest bar, unless there are a few outliers, which are then clipped. */
function usualHeight(bars) {
  const sorted = Float64Array.from(bars).sort(), tallest = sorted[sorted.length - 1] ?? 1, usual = sorted[Math.floor((sorted.length - 1) * 0.97)] ?? 1;
  return Math.max(1e-9, tallest > 2.5 * usual && usual > 0 ? usual * 1.2 : tallest);
}

/** Steps of 1, 2 or 5 that leave `room` pixels between marks. */
function niceStep(span, pixels, room = 96) {
  const rough = (span * room) / Math.max(1, pixels), power = 10 ** Math.floor(Math.log10(rough));
  return power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
}

function drawAxis(state, ctx) {
  const { view, model, palette, gutter, plot, at } = state, step = Math.max(niceStep(view.to - view.from, plot), 1);
  ctx.font = SANS;
  for (let moment = Math.ceil(view.from / step) * step; moment <= view.to; moment += step) {
    const x = Math.round(state.x(moment));
    ctx.fillStyle = palette.line;
    ctx.fillRect(x, at.axis + AXIS - 5, 1, state.height);
    ctx.fillStyle = palette.faint;
    ctx.textAlign = x < gutter + 24 ? "left" : x > gutter + plot - 24 ? "right" : "center";
    ctx.fillText(momentText(model, moment, step), x, at.axis + 9);
  }
}

const shownFaults = (state) => state.model.faults.filter((fault) => !state.hidden.has(fault) && fault.start <= state.view.to && (fault.stop ?? Infinity) >= state.view.from);

/** Faults behind everything, each with its name on top where it is not that of a fault before it. */
function drawBands(state, ctx) {
  const { palette, at, model, gutter } = state;
  let free = 0;
  for (const fault of shownFaults(state)) {
    const left = state.x(fault.start), right = Math.max(left + 1, state.x(fault.stop ?? model.last));
    ctx.fillStyle = palette["fault-ground"];
    ctx.fillRect(left, at.faults, right - left, state.height);
    const from = Math.max(left, gutter, free);
    write(ctx, fault.proven ? fault.name : `${fault.name}, unproven`, from + 4, at.faults + FAULTS / 2, right - from - 6, palette["fault-ink"]);
    free = right;
  }
}

/** Draws one node: its roles, its faults and its log events, and below them its versions if it was to be upgraded. */
function drawNode(state, ctx, node, top) {
  const { palette, gutter, plot, view, model, nodeTall } = state, middle = top + (node.versions ? NODE : nodeTall) / 2, bar = 14;
  const span = (from, to) => [Math.max(gutter - 4, state.x(from / 1000)), Math.min(gutter + plot + 4, to === null || to === undefined ? Infinity : state.x(to / 1000))];
  writeName(state, ctx, node.node, middle, palette.soft);
  ctx.fillStyle = palette.line;
  ctx.fillRect(gutter, top, plot, 1);
  clipped(ctx, gutter, top, plot, nodeTall, () => {
    for (const { condition, start_ns, stop_ns, fault } of node.troubles ?? []) {
      const [left, right] = span(start_ns, stop_ns);
      if (right < left || ["off", "paused"].includes(condition) || state.hidden.has(model.faults.find((one) => one.id === fault))) continue;
      ctx.fillStyle = palette.cut;
      ctx.fillRect(left, top + 1, right - left, nodeTall - 1);
    }
    for (const { state: role, start_ns, stop_ns, generation } of node.roles ?? []) {
      const [left, right] = span(start_ns, stop_ns);
      if (right <= left) continue;
      if (role === "follower") {
        ctx.fillStyle = palette.follow;
        ctx.fillRect(left, middle - 1, right - left, 2);
        continue;
      }
      ctx.fillStyle = role === "leader" ? palette.lead : palette["bad-ground"];
      ctx.fillRect(left, middle - bar / 2, right - left, bar);
      if (role === "replaced") {
        ctx.strokeStyle = palette.bad;
        ctx.lineWidth = 1.5;
        ctx.strokeRect(left + 0.75, middle - bar / 2 + 0.75, right - left - 1.5, bar - 1.5);
      }
      const text = role === "replaced" ? "replaced" : generation ? `leader ${generation}` : "leader", from = Math.max(left, gutter);
      write(ctx, text, from + 5, middle + 0.5, right - from - 8, role === "leader" ? palette["lead-ink"] : palette.bad);
    }
    for (const { condition, start_ns, stop_ns } of node.troubles ?? []) {
      const [left, right] = span(start_ns, stop_ns);
      if (right < left || !["off", "paused"].includes(condition)) continue;
      ctx.fillStyle = condition === "off" ? palette.surface : palette.cut;
      ctx.fillRect(left, middle - bar / 2, right - left, bar);
      ctx.strokeStyle = palette.faint;
      ctx.lineWidth = 1;
      ctx.setLineDash([3, 2]);
      ctx.strokeRect(left + 0.5, middle - bar / 2 + 0.5, right - left - 1, bar - 1);
      ctx.setLineDash([]);
      write(ctx, condition, Math.max(left, gutter) + 5, middle + 0.5, right - Math.max(left, gutter) - 8, palette.soft);
    }
    for (const { version, start_ns, stop_ns, is_proven } of node.versions ?? []) {
      const [left, right] = span(start_ns, stop_ns);
      if (right <= left) continue;
      const isNew = start_ns > 0;
      const y = top + NODE - 2;
      ctx.fillStyle = isNew ? palette.accent : palette["line-strong"];
      ctx.fillRect(left, y, right - left, VERSION - 1);
      const from = Math.max(left, gutter);
      const text = is_proven ? `version ${version}` : `version ${version}, unproven`;
      write(ctx, text, from + 5, y + VERSION / 2, right - from - 8, isNew ? palette.surface : palette.ink);
    }
    for (const mark of node.marks ?? []) {
      const moment = mark.time_ns / 1000;
      if (moment >= view.from - (view.to - view.from) * 0.05 && moment <= view.to) drawMark(state, ctx, mark, state.x(moment), middle);
    }
  });
}

/** The messages of the window as [number, x and y of where it was sent, x and y of where it arrived]; none when they are too many. */
function messagesInView(state) {
  const { model, view, at } = state, sent = model["message.sent"], took = model["message.took"], names = model["message.names"], found = [];
  const first = firstAtLeast(sent.length, (number) => sent[number] >= view.from - 50000), after = firstAtLeast(sent.length, (number) => sent[number] > view.to);
  if (after - first > MESSAGES || !sent.length) return found;
  model.nodeRows ??= names.all().map((name) => model.nodes.findIndex((node) => node.node === name));
  const y = (code) => (model.nodeRows[code] < 0 ? at.lanes - 2 : at.nodes + (model.nodeRows[code] + 0.5) * state.nodeTall); // clients are below
  for (let number = first; number < after; number++) found.push([number, state.x(sent[number]), y(model["message.source"][number]), state.x(sent[number] + Math.max(0, took[number] - 1)), y(model["message.target"][number])]);
  return found;
}

/** Arrows from node to node; those to and from clients are blue, and one that was dropped ends in a cross. */
function drawMessages(state, ctx) {
  const { model, palette } = state, paths = { soft: new Path2D(), accent: new Path2D(), bad: new Path2D() };
  for (const [number, x, from, toX, to] of messagesInView(state)) {
    const edge = state.at.lanes - 2, dropped = !model["message.took"][number], path = paths[dropped ? "bad" : from === edge || to === edge ? "accent" : "soft"], way = Math.sign(to - from) * 8;
    const y = from === edge ? from : from + way, toY = to === edge ? to : to - way; // beside the bars of the nodes, not over them
    path.moveTo(x, y);
    if (dropped) {
      const end = y + Math.sign(toY - y) * 9;
      path.lineTo(x, end);
      for (const side of [-3, 3]) { path.moveTo(x - 3, end - side); path.lineTo(x + 3, end + side); }
      continue;
    }
    path.lineTo(toX, toY);
    const angle = Math.atan2(toY - y, toX - x);
    for (const side of [-0.4, 0.4]) { path.moveTo(toX, toY); path.lineTo(toX - 6 * Math.cos(angle + side), toY - 6 * Math.sin(angle + side)); }
  }
  ctx.lineWidth = 1;
  for (const [name, path] of Object.entries(paths)) { ctx.strokeStyle = palette[name]; ctx.stroke(path); }
}

function drawMark({ palette, model }, ctx, { form, count }, x, middle) {
  if (form === "deleted") {
    const text = count ? `−${countText(count)}` : "deleted";
    ctx.font = `600 ${SANS}`;
    ctx.textAlign = "left";
    ctx.fillStyle = palette.surface;
    ctx.fillRect(x + 1, middle - 7, ctx.measureText(text).width + 6, 14);
    ctx.fillStyle = model.anomalies.length ? palette.bad : palette.soft; // what was never acknowledged may be deleted
    ctx.fillText(text, x + 4, middle + 0.5);
  } else if (form === "candidate") {
    ctx.strokeStyle = palette.soft;
    ctx.fillStyle = palette.surface;
    ctx.lineWidth = 1.5;
    ctx.beginPath();
    ctx.arc(x, middle, 3.5, 0, 7);
    ctx.fill();
    ctx.stroke();
  } else {
    ctx.fillStyle = form === "error" ? palette.bad : palette.soft;
    ctx.fillRect(x - 1, middle - 7, form === "error" ? 3 : 1, 14);
  }
}

function drawLanes(state, ctx) {
  const { model, view, palette, gutter, plot, lanes, laneHeight, at, lanesTall } = state;
  const top = Math.floor(state.scroll / laneHeight), bottom = Math.min(lanes.length, Math.ceil((state.scroll + lanesTall) / laneHeight));
  const columns = Math.ceil(plot), bits = new Uint8Array((bottom - top) * columns), [first, after] = rowsBetween(model, view.from, view.to);
  state.laneTop = (lane) => at.lanes + lane * laneHeight - state.scroll;
  const boxes = after - first <= DIRECT ? spread(state, view.from, view.to, columns, bits, top, bottom) : (gather(state, bits, columns, top, bottom, lanes.length), []);
  const inset = laneHeight > 12 ? 2 : 1;
  clipped(ctx, 0, at.lanes, gutter + plot, lanesTall, () => {
    for (let lane = top; lane < bottom; lane++) {
      if ((lane - top) % Math.ceil(11 / laneHeight) === 0) writeName(state, ctx, lanes[lane].name, state.laneTop(lane) + laneHeight / 2, lane === state.laneOf[view.selected] ? palette.ink : palette.faint);
    }
    if (bottom > top) {
      const strip = colour(state, bits, columns, bottom - top);
      ctx.imageSmoothingEnabled = false;
      for (let lane = top; lane < bottom; lane++) ctx.drawImage(strip, 0, 2 * (lane - top), columns, 2, gutter, state.laneTop(lane) + inset, columns, laneHeight - 2 * inset);
    }
    clipped(ctx, gutter, at.lanes, plot, lanesTall, () => {
      drawBoxes(state, ctx, boxes, inset);
      fadeOthers(state, ctx, boxes, inset);
      drawAnomalies(state, ctx, inset);
      drawOrder(state, ctx);
      if (view.selected >= 0) ring(state, ctx, view.selected, inset, palette.ink, 1.5, 3);
    });
  });
  drawWire(state, ctx, inset);
  if (!lanes.length) write(ctx, "No operation matches the filter.", gutter + 12, at.lanes + 12, plot, palette.faint);
}

/** The cells of the whole run, from the level that has one or two of them for each pixel. */
function gather({ model, view, cells }, bits, columns, top, bottom, lanes) {
  const share = (view.to - view.from) / (model.last - model.first), level = cells.findLastIndex((one) => (one.length / lanes) * share >= columns), found = cells[Math.max(0, level)], width = found.length / lanes;
  const from = ((view.from - model.first) / (model.last - model.first)) * width, step = (share * width) / columns, first = Math.floor(from), count = Math.min(width, Math.ceil(from + share * width)) - first;
  if (step < 1) { // cells are wider than pixels
    for (let lane = top, at = 0; lane < bottom; lane++) for (let x = 0; x < columns; x++, at++) bits[at] = found[lane * width + Math.min(width - 1, Math.floor(from + x * step))];
  } else {
    const pixel = Int32Array.from({ length: count }, (_, cell) => Math.max(0, Math.min(columns - 1, Math.floor((first + cell - from) / step))));
    for (let lane = top; lane < bottom; lane++) for (let cell = 0, base = lane * width + first, row = (lane - top) * columns; cell < count; cell++) bits[row + pixel[cell]] |= found[base + cell];
  }
  for (let at = bits.length - 1; at > 0; at--) if (bits[at - 1] > 1 && at % columns) bits[at] |= bits[at - 1] & 6; // two pixels wide
}

/** Two pixel rows for each lane: successes above, the worst outcome below, so that neither hides the other. */
function colour(state, bits, columns, rows) {
  const { canvas, ctx, image, pixels, width } = buffer(state, "lanes", columns, 2 * rows), { ok, fail, info } = state.palette.packed, calm = (ok & 0xffffff) | (190 << 24);
  const below = Int32Array.from({ length: 8 }, (_, bit) => (bit & 4 ? info : bit & 2 ? fail : bit ? calm : 0)), above = below.map((worst, bit) => (bit & 1 ? calm : worst));
  for (let row = 0, at = 0; row < rows; row++) {
    for (let x = 0, to = 2 * row * width; x < columns; x++, at++, to++) {
      pixels[to] = above[bits[at]];
      pixels[to + width] = below[bits[at]];
    }
  }
  ctx.putImageData(image, 0, 0);
  return canvas;
}

/** A line from the selected operation to the node that answered it. */
function drawWire(state, ctx, inset) {
  const { model, view, at, laneOf, palette, lanesTall } = state, row = view.selected;
  if (row < 0 || laneOf[row] < 0 || !model.node) return;
  const node = model.nodes.findIndex((one) => one.node === model.names.at(model.node[row])), x = state.x(model.end[row]) - 1, bottom = state.laneTop(laneOf[row]) + inset;
  if (node < 0 || x < state.gutter || x > state.gutter + state.plot || bottom < at.lanes || bottom > at.lanes + lanesTall) return;
  const top = at.nodes + (node + 0.5) * state.nodeTall;
  ctx.fillStyle = palette.accent;
  ctx.fillRect(x - 1, top, 2, bottom - top);
  ctx.beginPath();
  ctx.arc(x, top, 3.5, 0, 7);
  ctx.fill();
}

/** Operations wide enough for a box: succeeded filled, failed an outline with a bar through it, unknown hatched. */
function drawBoxes(state, ctx, boxes, inset) {
  const { model, palette, gutter, plot, laneHeight, laneOf } = state, height = laneHeight - 2 * inset, labels = [];
  for (const row of boxes) {
    const left = Math.max(gutter - 4, state.x(model.start[row])), right = Math.min(gutter + plot + 4, state.x(model.end[row])), width = right - left - 1;
    const top = state.laneTop(laneOf[row]) + inset, status = model.status[row], named = width > 34 && height > 9 && state.ready;
    if (status === FAIL) {
      ctx.strokeStyle = ctx.fillStyle = palette.fail;
      ctx.lineWidth = 1.5;
      ctx.strokeRect(left + 0.75, top + 0.75, width - 1.5, height - 1.5);
      if (!named) ctx.fillRect(left, top + height / 2 - 0.75, width, 1.5);
    } else {
      ctx.fillStyle = status === 0 ? palette[named ? "ok-box" : "ok"] : palette.doubt;
      ctx.fillRect(left, top, width, height);
      ctx.fillStyle = palette.info;
      if (status >= INFO) ctx.fillRect(left, top, 2, height); // and no end on the right: it may still be happening
    }
    if (named && labels.length < LABELS) labels.push([row, Math.max(left, gutter), top + height / 2 + 0.5, right]);
  }
  for (const [row, left, y, right] of labels) {
    const status = model.status[row], whole = operationText(model, row), text = whole.length * 6.7 <= right - left - 8 ? whole : operationText(model, row, true);
    if (status >= INFO) {
      ctx.fillStyle = palette.surface;
      ctx.fillRect(left + 4, y - height / 2 + 1, Math.min(right - left - 8, text.length * 6.7 + 4), height - 2);
    }
    write(ctx, text, left + 5, y, right - left - 8, status === 0 ? "#fff" : status === FAIL ? palette["fail-text"] : palette.ink, MONO);
  }
}

function ring(state, ctx, row, inset, colour, thickness, away = 1) {
  const lane = state.laneOf[row], { model, laneHeight } = state;
  if (lane < 0 || model.end[row] < state.view.from || model.start[row] > state.view.to) return;
  const left = Math.max(-9, state.x(model.start[row])), right = Math.min(state.gutter + state.plot + 9, Math.max(left + 3, state.x(model.end[row]) - 1));
  ctx.strokeStyle = colour;
  ctx.lineWidth = thickness;
  ctx.strokeRect(left - away, state.laneTop(lane) + inset - away, right - left + 2 * away, laneHeight - 2 * (inset - away));
}

/** Frames an anomaly's decisive operation in red, and its other operations thinly. Zoomed out, draws a red mark. */
function drawAnomalies(state, ctx, inset) {
  const { model, view, mask, palette, laneOf, laneHeight, plot } = state, least = (WIDE / plot) * (view.to - view.from);
  for (const [row, anomaly] of model.anomalyOf) {
    if (!mask[row] || model.end[row] < view.from || model.start[row] > view.to) continue;
    if (model.end[row] - model.start[row] >= least) ring(state, ctx, row, inset, palette.bad, anomaly.row === row ? 2.5 : 1);
    else if (anomaly.row === row) {
      ctx.fillStyle = palette.bad;
      ctx.fillRect(state.x(model.start[row]) - 1, state.laneTop(laneOf[row]) + inset, 3, laneHeight - 2 * inset);
    }
  }
}
