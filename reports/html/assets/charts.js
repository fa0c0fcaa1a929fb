// Draws the charts of latency and rate from histograms (see buildHistograms in data.js).
// The number of slices in a run is a power of two, and slices never move, so that panning does not flicker.

/**
 * The histograms for the window, in slices of about five pixels. They are computed now if the window has few operations
 * (`few`), and taken from those of the whole run otherwise.
 */
function findHistograms(state) {
  const { model, view, plotWidth, mask } = state;
  const runLength = model.last - model.first;
  const slices = 2 ** Math.ceil(Math.log2((plotWidth / 5) * (runLength / (view.to - view.from))));
  const slice = runLength / slices;
  const [first, after] = rowsBetween(model, view.from, view.to);
  // The page of a huge history has only a sample of its operations. Without a filter, the charts must count them all.
  const mayCountRows = model.n === model.total || Boolean(state.filter);
  const few = mayCountRows && after - first <= DIRECT_MAX;
  if (few && slices > state.whole.columns) {
    const firstSlice = Math.floor((view.from - model.first) / slice);
    const columns = Math.ceil((view.to - model.first) / slice) - firstSlice;
    return { ...buildHistograms(model, mask, model.first + firstSlice * slice, slice, columns), few };
  }
  let histograms = state.whole;
  while (histograms.columns > slices) {
    histograms.coarser ??= halveHistograms(model, histograms);
    histograms = histograms.coarser;
  }
  return { ...histograms, few };
}

/** The same counts in half as many slices. */
function halveHistograms({ bins }, { from, slice, columns, rate, latency }) {
  const halvedRate = new Uint32Array(rate.length / 2);
  const halvedLatency = new Uint32Array(latency.length / 2);
  for (let column = 0; column < halvedRate.length; column++) {
    halvedRate[column] = rate[2 * column] + rate[2 * column + 1];
  }
  for (let column = 0; column < halvedLatency.length / bins; column++) {
    const source = 2 * column * bins;
    for (let bin = 0; bin < bins; bin++) {
      halvedLatency[column * bins + bin] = latency[source + bin] + latency[source + bins + bin];
    }
  }
  return { from, slice: slice * 2, columns: columns / 2, rate: halvedRate, latency: halvedLatency };
}

/** The slices of the histograms that the window shows: [first, one after the last]. */
function findVisibleColumns(view, { from, slice, columns }) {
  const left = Math.max(0, Math.floor((view.from - from) / slice));
  const right = Math.min(columns, Math.ceil((view.to - from) / slice));
  return [left, right];
}

function drawCharts(state, ctx) {
  const { tops, gutter, plotWidth, palette } = state;
  const histograms = findHistograms(state);
  state.hasPoints = histograms.few;
  drawName(ctx, "latency", tops.latency + 8, palette.faint);
  drawLatencyScale(state, ctx);
  withClip(ctx, gutter, tops.latency, plotWidth, LATENCY, () => {
    if (histograms.few) drawPoints(state, ctx);
    else drawHeatMap(state, ctx, histograms);
  });
  withClip(ctx, gutter, tops.latency, plotWidth, LATENCY, () => drawQuantiles(state, ctx, histograms));
  drawRate(state, ctx, histograms, READ);
  drawRate(state, ctx, histograms, WRITE);
}

/** The height of a latency, on a logarithmic scale that stays the same for the whole run. */
const latencyY = ({ model, tops }, took) => tops.latency + LATENCY - 4 - levelOf(model, took) * (LATENCY - 8);

/** Draws a line at each power of ten. */
function drawLatencyScale(state, ctx) {
  const { model, gutter, plotWidth, palette } = state;
  ctx.font = SANS;
  ctx.textAlign = "right";
  for (let power = Math.ceil(model.low); power <= model.high; power++) {
    const y = Math.round(latencyY(state, 10 ** power));
    ctx.fillStyle = palette.line;
    ctx.fillRect(gutter, y, plotWidth, 1);
    ctx.fillStyle = palette.faint;
    if (y > state.tops.latency + 18) ctx.fillText(durationText(10 ** power), gutter - 6, y);
  }
}

/** Draws a translucent point for each operation, with unsuccessful ones on top. */
function drawPoints(state, ctx) {
  const { model, view, mask, palette } = state;
  const { start, status, level } = model;
  const scale = state.plotWidth / (view.to - view.from);
  const [first, after] = rowsBetween(model, view.from, view.to);
  const scratch = takeScratchImage(state, "points", Math.ceil(state.plotWidth), LATENCY);
  const { pixels, width } = scratch;
  const isSparse = after - first < 600;
  const size = isSparse ? 3 : 2;
  const okOpacity = isSparse ? 255 : 110;

  // The opacities of points that overlap add up.
  function addPoint(row, colour, opacity) {
    const left = Math.round((start[row] - view.from) * scale) - 1;
    const top = Math.round(LATENCY - 4 - level[row] * (LATENCY - 8)) - 1;
    if (left < 0 || left + size >= state.plotWidth) return;
    for (let y = top; y < top + size; y++) {
      for (let x = left; x < left + size; x++) {
        const pixel = y * width + x;
        const alpha = Math.min(255, (pixels[pixel] >>> 24) + opacity);
        pixels[pixel] = (colour & 0xffffff) | (alpha << 24);
      }
    }
  }

  const failed = [];
  const indeterminate = [];
  for (let row = first; row < after; row++) {
    if (!mask[row] || level[row] < 0) continue;
    if (status[row] === OK) addPoint(row, palette.packed.ok, okOpacity);
    else if (status[row] === FAIL) failed.push(row);
    else if (status[row] === INFO) indeterminate.push(row);
  }
  for (const row of failed) addPoint(row, palette.packed.fail, 255);
  for (const row of indeterminate) addPoint(row, palette.packed.info, 255);
  scratch.ctx.putImageData(scratch.image, 0, 0);
  ctx.drawImage(scratch.canvas, state.gutter, state.tops.latency);
}

/** Draws latencies as a heat map, one pixel for each slice and bin. Unsuccessful operations are opaque, and on top. */
function drawHeatMap(state, ctx, histograms) {
  const { from, slice, columns, latency } = histograms;
  const { bins } = state.model;
  const [left, right] = findVisibleColumns(state.view, histograms);
  if (right <= left) return;
  const scratch = takeScratchImage(state, "shades", right - left, bins);
  const { pixels, width } = scratch;
  const { ok, fail, info } = state.palette.packed;

  // The opacity of successes grows with the logarithm of their number, up to 240.
  let highest = 1;
  for (let cell = left * bins; cell < right * bins; cell++) highest = Math.max(highest, latency[cell]);
  const scale = 190 / Math.log2(1 + highest);

  for (const [outcome, colour] of [ok, fail, info].entries()) {
    for (let column = left; column < right; column++) {
      for (let bin = 0; bin < bins; bin++) {
        const count = latency[(outcome * columns + column) * bins + bin];
        if (!count) continue;
        const alpha = outcome === OK ? 50 + scale * Math.log2(1 + count) : 255;
        const y = bins - 1 - bin; // long latencies are at the top
        pixels[y * width + column - left] = (colour & 0xffffff) | (alpha << 24);
      }
    }
  }
  scratch.ctx.putImageData(scratch.image, 0, 0);
  ctx.imageSmoothingEnabled = false;
  const leftX = state.x(from + left * slice);
  const rightX = state.x(from + right * slice);
  ctx.drawImage(scratch.canvas, 0, 0, right - left, bins, leftX, state.tops.latency + 4, rightX - leftX, LATENCY - 8);
}

/** The median and the 99th percentile of the successful operations in some slices, in microseconds; null if too few. */
function findQuantiles({ bins, low, high }, latency, firstColumn, afterColumn) {
  const sums = new Uint32Array(bins);
  for (let column = firstColumn; column < afterColumn; column++) {
    for (let bin = 0; bin < bins; bin++) sums[bin] += latency[column * bins + bin];
  }
  const total = sums.reduce((sum, count) => sum + count, 0);
  if (total < 4) return null;

  // Walk up the bins once for both quantiles. `below` counts the operations in the bins before `bin`.
  let bin = 0;
  let below = 0;
  return [0.5, 0.99].map((share) => {
    while (below + sums[bin] < share * total) {
      below += sums[bin];
      bin++;
    }
    const position = bin + (share * total - below) / sums[bin]; // interpolated within the bin
    return 10 ** (low + (position / bins) * (high - low));
  });
}

/** Draws a line for the median and one for the 99th percentile, and writes their values for the whole window. */
function drawQuantiles(state, ctx, histograms) {
  const { from, slice, columns, latency } = histograms;
  const { model, view, palette, tops, gutter } = state;
  const [left, right] = findVisibleColumns(view, histograms);
  const pointSpan = (12 / state.plotWidth) * (view.to - view.from); // the time in 12 pixels
  const columnsPerPoint = Math.max(1, Math.round(pointSpan / slice));
  const median = new Path2D();
  const tail = new Path2D();
  let isConnected = false; // a point with too few operations leaves a gap
  for (let column = left - (left % columnsPerPoint); column < right; column += columnsPerPoint) {
    const quantiles = findQuantiles(model, latency, column, Math.min(columns, column + columnsPerPoint));
    if (quantiles) {
      const x = state.x(from + (column + columnsPerPoint / 2) * slice);
      const method = isConnected ? "lineTo" : "moveTo";
      median[method](x, latencyY(state, quantiles[0]));
      tail[method](x, latencyY(state, quantiles[1]));
    }
    isConnected = Boolean(quantiles);
  }
  ctx.strokeStyle = palette.ink;
  ctx.globalAlpha = 0.85;
  ctx.lineWidth = 1.75;
  ctx.stroke(median);
  ctx.globalAlpha = 0.5;
  ctx.lineWidth = 1;
  ctx.stroke(tail);
  ctx.globalAlpha = 1;

  const overall = findQuantiles(model, latency, left, right);
  if (!overall) return;
  const text = `p50 ${durationText(overall[0])}, p99 ${durationText(overall[1])}`;
  ctx.fillStyle = palette.surface;
  ctx.globalAlpha = 0.8;
  ctx.fillRect(gutter + 2, tops.latency + 1, text.length * 6 + 6, 14);
  ctx.globalAlpha = 1;
  drawText(ctx, text, gutter + 5, tops.latency + 8, 900, palette.soft);
}

/** The bars of the rate chart. Each has its start and end, and `rates`: the operations per second, by outcome. */
function listRateBars(view, histograms, access) {
  const { from, slice, columns, rate } = histograms;
  const [left, right] = findVisibleColumns(view, histograms);
  function count(outcome, firstColumn, afterColumn) {
    let sum = 0;
    for (let column = firstColumn; column < afterColumn; column++) sum += rate[(access * 3 + outcome) * columns + column];
    return sum;
  }
  // Join slices until a bar has four operations on average, but keep about twelve bars.
  const total = count(OK, left, right) + count(FAIL, left, right) + count(INFO, left, right);
  const enoughColumns = Math.ceil((4 * (right - left)) / Math.max(1, total));
  const columnsPerBar = clamp(enoughColumns, 1, Math.ceil((right - left) / 12));
  const perSecond = 1e6 / (slice * columnsPerBar);

  const bars = [];
  for (let column = left - (left % columnsPerBar); column < right; column += columnsPerBar) {
    const afterColumn = Math.min(columns, column + columnsPerBar);
    bars.push({
      start: from + column * slice,
      end: from + (column + columnsPerBar) * slice,
      rates: [OK, FAIL, INFO].map((outcome) => count(outcome, column, afterColumn) * perSecond),
    });
  }
  return bars;
}

/** Draws completed reads or writes per second as bars, stacked by outcome. */
function drawRate(state, ctx, histograms, access) {
  const { view, palette, tops, gutter, plotWidth } = state;
  const top = tops.rate + access * RATE;
  drawName(ctx, access === READ ? "reads/s" : "writes/s", top + RATE - 8, palette.faint);
  const bars = listRateBars(view, histograms, access);
  const totals = bars.map(({ rates }) => rates[OK] + rates[FAIL] + rates[INFO]);
  const scale = findBarScale(totals);
  const baseline = top + RATE - 2;
  const room = RATE - 8;

  const step = niceStep(scale, room, 16);
  ctx.font = SANS;
  ctx.textAlign = "right";
  for (let mark = 0; mark <= scale; mark += step) {
    const y = Math.round(baseline - (mark / scale) * room);
    ctx.fillStyle = palette.line;
    ctx.fillRect(gutter, y, plotWidth, 1);
    ctx.fillStyle = palette.faint;
    if (mark && y < top + RATE - 16) ctx.fillText(countText(mark), gutter - 6, y);
  }

  withClip(ctx, gutter, top, plotWidth, RATE, () => {
    for (const { start, end, rates } of bars) {
      const x = state.x(start);
      const width = Math.max(1, state.x(end) - x - 0.6);
      let y = baseline;
      for (const [outcome, rate] of rates.entries()) {
        if (!rate) continue;
        const minimumHeight = outcome === OK ? 0 : 2; // so that a single failure can be seen
        const height = Math.max(minimumHeight, (rate / scale) * room);
        ctx.fillStyle = palette.outcome[outcome];
        ctx.fillRect(x, y - height, width, height);
        y -= height;
      }
    }
  });

  // If the tallest bar is clipped, label it on the side that has more room.
  const tallest = Math.max(0, ...totals);
  if (tallest <= scale * 1.01) return;
  const x = state.x(bars[totals.indexOf(tallest)].start);
  const label = countText(Math.round(tallest));
  ctx.fillStyle = palette.soft;
  if (x > gutter + plotWidth / 2) {
    ctx.textAlign = "right";
    ctx.fillText(`${label} ↗`, x - 4, top + 8);
  } else {
    ctx.textAlign = "left";
    ctx.fillText(`${label} ↖`, x + 8, top + 8);
  }
}
