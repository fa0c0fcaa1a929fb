// Draws the operations into their tracks: narrow ones as pixels, and wide ones as boxes with a label.

const LABELS_MAX = 400;
const LABEL_WIDTH_MIN = 34; // a box gets a label only if it is wider and higher than this
const LABEL_HEIGHT_MIN = 9;
const PALE_ALPHA = 190; // of 255

function drawTracks(state, ctx) {
  const { model, view, palette, gutter, plotWidth, tracks, trackHeight, tops, tracksAreaHeight } = state;
  // The tracks from `top` to before `bottom` are scrolled into view.
  const top = Math.floor(state.scroll / trackHeight);
  const bottom = Math.min(tracks.length, Math.ceil((state.scroll + tracksAreaHeight) / trackHeight));
  state.trackTop = (track) => tops.tracks + track * trackHeight - state.scroll;

  const columns = Math.ceil(plotWidth);
  const cells = new Uint8Array((bottom - top) * columns); // one for each pixel of each track
  const [first, after] = rowsBetween(model, view.from, view.to);
  let boxes = [];
  if (after - first <= DIRECT_MAX) boxes = markCells(state, view.from, view.to, columns, cells, top, bottom);
  else resampleCells(state, cells, columns, top, bottom);

  const inset = trackHeight > 12 ? 2 : 1;
  withClip(ctx, 0, tops.tracks, gutter + plotWidth, tracksAreaHeight, () => {
    const tracksPerName = Math.ceil(11 / trackHeight); // a name is 11 pixels high
    for (let track = top; track < bottom; track += tracksPerName) {
      const colour = track === state.trackOf[view.selected] ? palette.ink : palette.faint;
      drawName(ctx, tracks[track].name, state.trackTop(track) + trackHeight / 2, colour);
    }
    if (bottom > top) {
      const image = renderCells(state, cells, columns, bottom - top);
      ctx.imageSmoothingEnabled = false;
      for (let track = top; track < bottom; track++) {
        const y = state.trackTop(track) + inset;
        ctx.drawImage(image, 0, 2 * (track - top), columns, 2, gutter, y, columns, trackHeight - 2 * inset);
      }
    }
    withClip(ctx, gutter, tops.tracks, plotWidth, tracksAreaHeight, () => {
      drawBoxes(state, ctx, boxes, inset);
      fadeOthers(state, ctx, boxes, inset);
      drawAnomalies(state, ctx, inset);
      drawOrder(state, ctx);
      if (view.selected >= 0)
        outlineOperation(state, ctx, view.selected, inset, { colour: palette.ink, thickness: 1.5, gap: 3 });
    });
  });
  drawLineToNode(state, ctx, inset);
  if (!tracks.length)
    drawText(ctx, "No operation matches the filter.", gutter + 12, tops.tracks + 12, plotWidth, palette.faint);
}

/** Fills the cells of a frame from the precomputed ones, using the coarsest level that has a cell for each pixel. */
function resampleCells(state, cells, columns, top, bottom) {
  const { model, view } = state;
  const trackCount = state.tracks.length;
  const share = (view.to - view.from) / (model.last - model.first); // of the run that is in the window
  const level = state.cells.findLastIndex((candidate) => (candidate.length / trackCount) * share >= columns);
  const source = state.cells[Math.max(0, level)];
  const width = source.length / trackCount;
  const from = ((view.from - model.first) / (model.last - model.first)) * width; // in cells of the source
  const cellsPerPixel = (share * width) / columns;

  if (cellsPerPixel < 1) {
    // Even the finest cells are wider than pixels, so each pixel looks up its cell.
    for (let track = top; track < bottom; track++) {
      const offset = (track - top) * columns;
      for (let x = 0; x < columns; x++) {
        cells[offset + x] = source[track * width + Math.min(width - 1, Math.floor(from + x * cellsPerPixel))];
      }
    }
  } else {
    // Each cell adds its bits to its pixel.
    const first = Math.floor(from);
    const count = Math.min(width, Math.ceil(from + share * width)) - first;
    const toPixel = (cell) => clamp(Math.floor((first + cell - from) / cellsPerPixel), 0, columns - 1);
    const pixels = Int32Array.from({ length: count }, (_, cell) => toPixel(cell));
    for (let track = top; track < bottom; track++) {
      const sourceOffset = track * width + first;
      const offset = (track - top) * columns;
      for (let cell = 0; cell < count; cell++) cells[offset + pixels[cell]] |= source[sourceOffset + cell];
    }
  }
  // Copy the bits of fail and info one pixel to the right, so that a single failure can be seen.
  for (let cell = cells.length - 1; cell > 0; cell--) {
    if (cells[cell - 1] > OK_BIT && cell % columns) cells[cell] |= cells[cell - 1] & (FAIL_BIT | INFO_BIT);
  }
}

/**
 * Returns a canvas with two rows of pixels for each track: successes above, the worst outcome below. So neither is
 * hidden.
 */
function renderCells(state, cells, columns, trackCount) {
  const { canvas, ctx, image, pixels, width } = takeScratchImage(state, "tracks", columns, 2 * trackCount);
  const { ok, fail, info } = state.palette.packed;
  const paleOk = (ok & 0xffffff) | (PALE_ALPHA << 24);
  // The colours for each value of a cell, from 0 to 7.
  const below = Int32Array.of(0, paleOk, fail, fail, info, info, info, info);
  const above = Int32Array.of(0, paleOk, fail, paleOk, info, paleOk, info, paleOk);
  for (let track = 0; track < trackCount; track++) {
    const offset = 2 * track * width;
    for (let x = 0; x < columns; x++) {
      const cell = cells[track * columns + x];
      pixels[offset + x] = above[cell];
      pixels[offset + width + x] = below[cell];
    }
  }
  ctx.putImageData(image, 0, 0);
  return canvas;
}

/** Draws a line from the selected operation to the node that answered it. */
function drawLineToNode(state, ctx, inset) {
  const { model, view, tops, trackOf, palette, tracksAreaHeight } = state;
  const row = view.selected;
  if (row < 0 || trackOf[row] < 0 || !model.node) return;
  const node = model.nodes.findIndex((candidate) => candidate.node === model.names.at(model.node[row]));
  const x = state.x(model.end[row]) - 1;
  const bottom = state.trackTop(trackOf[row]) + inset;
  const isOutsideWindow = x < state.gutter || x > state.gutter + state.plotWidth;
  const isScrolledAway = bottom < tops.tracks || bottom > tops.tracks + tracksAreaHeight;
  if (node < 0 || isOutsideWindow || isScrolledAway) return;
  const top = tops.nodes + (node + 0.5) * state.nodeHeight;
  ctx.fillStyle = palette.accent;
  ctx.fillRect(x - 1, top, 2, bottom - top);
  traceCircle(ctx, x, top, 3.5);
  ctx.fill();
}

/**
 * Draws wide operations as boxes: filled if they succeeded, outlined if they failed, and hatched if that is unknown.
 */
function drawBoxes(state, ctx, boxes, inset) {
  const { model, palette, gutter, plotWidth, trackHeight, trackOf } = state;
  const height = trackHeight - 2 * inset;
  const labels = [];
  for (const row of boxes) {
    const left = Math.max(gutter - 4, state.x(model.start[row]));
    const right = Math.min(gutter + plotWidth + 4, state.x(model.end[row]));
    const width = right - left - 1;
    const top = state.trackTop(trackOf[row]) + inset;
    const hasLabel = width > LABEL_WIDTH_MIN && height > LABEL_HEIGHT_MIN && state.ready;
    if (model.status[row] === OK) {
      ctx.fillStyle = hasLabel ? palette["ok-box"] : palette.ok;
      ctx.fillRect(left, top, width, height);
    } else if (model.status[row] === FAIL) {
      ctx.strokeStyle = palette.fail;
      ctx.fillStyle = palette.fail;
      ctx.lineWidth = 1.5;
      ctx.strokeRect(left + 0.75, top + 0.75, width - 1.5, height - 1.5);
      if (!hasLabel) ctx.fillRect(left, top + height / 2 - 0.75, width, 1.5); // strike it through
    } else {
      ctx.fillStyle = palette.indeterminate;
      ctx.fillRect(left, top, width, height);
      // It has an edge only on the left, because it may still be happening.
      ctx.fillStyle = palette.info;
      ctx.fillRect(left, top, 2, height);
    }
    if (hasLabel && labels.length < LABELS_MAX) {
      labels.push({ row, left: Math.max(left, gutter), right, y: top + height / 2 + 0.5 });
    }
  }
  for (const label of labels) drawLabel(state, ctx, label, height);
}

/** Writes an operation into its box, briefly if it does not fit otherwise. */
function drawLabel({ model, palette }, ctx, { row, left, right, y }, height) {
  const room = right - left - 8;
  let text = operationText(model, row);
  if (text.length * LETTER_WIDTH > room) text = operationText(model, row, true);
  const outcome = Math.min(INFO, model.status[row]);
  if (outcome === INFO) {
    // Text on a hatched box needs a plain background.
    ctx.fillStyle = palette.surface;
    ctx.fillRect(left + 4, y - height / 2 + 1, Math.min(room, text.length * LETTER_WIDTH + 4), height - 2);
  }
  const colours = ["#fff", palette["fail-text"], palette.ink];
  drawText(ctx, text, left + 5, y, room, colours[outcome], MONO);
}

/** Draws a frame around an operation, `gap` pixels away from it. */
function outlineOperation(state, ctx, row, inset, { colour, thickness, gap = 1 }) {
  const { model, trackHeight, view } = state;
  const track = state.trackOf[row];
  if (track < 0 || model.end[row] < view.from || model.start[row] > view.to) return;
  const left = Math.max(-9, state.x(model.start[row]));
  const right = Math.min(state.gutter + state.plotWidth + 9, Math.max(left + 3, state.x(model.end[row]) - 1));
  const top = state.trackTop(track) + inset - gap;
  ctx.strokeStyle = colour;
  ctx.lineWidth = thickness;
  ctx.strokeRect(left - gap, top, right - left + 2 * gap, trackHeight - 2 * (inset - gap));
}

/** Frames an anomaly's decisive operation in red, and its other operations thinly. Zoomed out, draws a red mark. */
function drawAnomalies(state, ctx, inset) {
  const { model, view, mask, palette, trackOf, trackHeight, plotWidth } = state;
  const shortestBox = (WIDE / plotWidth) * (view.to - view.from);
  for (const [row, anomaly] of model.anomalyOf) {
    if (!mask[row] || model.end[row] < view.from || model.start[row] > view.to) continue;
    const isDecisive = anomaly.row === row;
    if (model.end[row] - model.start[row] >= shortestBox) {
      outlineOperation(state, ctx, row, inset, { colour: palette.bad, thickness: isDecisive ? 2.5 : 1 });
    } else if (isDecisive) {
      ctx.fillStyle = palette.bad;
      ctx.fillRect(state.x(model.start[row]) - 1, state.trackTop(trackOf[row]) + inset, 3, trackHeight - 2 * inset);
    }
  }
}
