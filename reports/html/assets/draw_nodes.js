// Draws the nodes of the timeline, and the messages between them. The times of nodes are in nanoseconds.

const MESSAGES_MAX = 250; // with more messages in the window, none is drawn
const BAR = 14; // the height of a leader's bar

/** Draws one node: its roles, its faults and its log events, and below them its versions if it was to be upgraded. */
function drawNode(state, ctx, node, top) {
  const { palette, gutter, plotWidth, view, nodeHeight } = state;
  const middle = top + (node.versions ? NODE : nodeHeight) / 2;
  const isDown = (trouble) => ["off", "paused"].includes(trouble.condition);
  drawName(ctx, node.service ? `${node.node} ${node.service}` : node.node, middle, palette.soft);
  ctx.fillStyle = palette.line;
  ctx.fillRect(gutter, top, plotWidth, 1);
  withClip(ctx, gutter, top, plotWidth, nodeHeight, () => {
    // The pattern of a fault lies behind the roles. The time when a node is down covers them.
    const hiddenIds = new Set([...state.hidden].map((fault) => fault.id));
    for (const trouble of node.troubles ?? []) {
      const [left, right] = findEdges(state, trouble);
      if (right < left || hiddenIds.has(trouble.fault)) continue;
      const { colour, pattern } = palette.families[trouble.family ?? "other"];
      ctx.fillStyle = pattern;
      ctx.fillRect(left, top + 1, right - left, nodeHeight - 1);
      ctx.strokeStyle = colour; // a leader's bar hides most of the pattern
      ctx.lineWidth = 1;
      ctx.strokeRect(left + 0.5, top + 1.5, right - left - 1, nodeHeight - 2);
    }
    for (const role of node.roles ?? []) drawRole(state, ctx, role, middle);
    for (const trouble of node.troubles ?? []) {
      if (isDown(trouble)) drawDowntime(state, ctx, trouble, middle);
    }
    for (const version of node.versions ?? []) drawVersion(state, ctx, version, top + NODE - 2);
    // The label of a mark just before the window may reach into it.
    const earliest = view.from - (view.to - view.from) * 0.05;
    for (const mark of node.marks ?? []) {
      const moment = mark.time_ns / 1000;
      if (moment >= earliest && moment <= view.to) drawMark(state, ctx, mark, state.x(moment), middle);
    }
  });
}

/** The left and right edge of a period, clipped just outside the plot. A period without a stop lasts forever. */
function findEdges(state, { start_ns, stop_ns }) {
  const left = Math.max(state.gutter - 4, state.x(start_ns / 1000));
  const right = Math.min(state.gutter + state.plotWidth + 4, state.x((stop_ns ?? Infinity) / 1000));
  return [left, right];
}

/** Draws a follower as a thin line, a leader as a bar, and a leader that was replaced as a red frame. */
function drawRole(state, ctx, role, middle) {
  const { palette, gutter } = state;
  const [left, right] = findEdges(state, role);
  if (right <= left) return;
  if (role.state === "follower") {
    ctx.fillStyle = palette.follow;
    ctx.fillRect(left, middle - 1, right - left, 2);
    return;
  }
  const isLeader = role.state === "leader";
  ctx.fillStyle = isLeader ? palette.lead : palette["bad-ground"];
  ctx.fillRect(left, middle - BAR / 2, right - left, BAR);
  let text = role.generation ? `leader ${role.generation}` : "leader";
  if (role.state === "replaced") {
    ctx.strokeStyle = palette.bad;
    ctx.lineWidth = 1.5;
    ctx.strokeRect(left + 0.75, middle - BAR / 2 + 0.75, right - left - 1.5, BAR - 1.5);
    text = "replaced";
  }
  if (role.is_inferred) text += "?";
  if (role.is_time_ambiguous) text = `~\u00a0${text}`; // drawWords must not leave the ~ alone
  const textLeft = Math.max(left, gutter);
  drawWords(ctx, text, textLeft + 5, middle + 0.5, right - textLeft - 8, isLeader ? palette["lead-ink"] : palette.bad);
}

/** Draws a dashed box for the time when a node is off or paused. */
function drawDowntime(state, ctx, trouble, middle) {
  const { palette, gutter } = state;
  const [left, right] = findEdges(state, trouble);
  if (right < left) return;
  ctx.fillStyle = palette.surface;
  ctx.fillRect(left, middle - BAR / 2, right - left, BAR);
  ctx.strokeStyle = palette.faint;
  ctx.lineWidth = 1;
  ctx.setLineDash([3, 2]);
  ctx.strokeRect(left + 0.5, middle - BAR / 2 + 0.5, right - left - 1, BAR - 1);
  ctx.setLineDash([]);
  const textLeft = Math.max(left, gutter);
  const label = { "cut off": "partitioned", off: "down" }[trouble.condition] ?? trouble.condition;
  drawWords(ctx, label, textLeft + 5, middle + 0.5, right - textLeft - 8, palette.soft);
}

/** Draws the period in which a node ran one version. The version after an upgrade is coloured. */
function drawVersion(state, ctx, period, y) {
  const { palette, gutter } = state;
  const [left, right] = findEdges(state, period);
  if (right <= left) return;
  const isNew = period.start_ns > 0;
  ctx.fillStyle = isNew ? palette.accent : palette["line-strong"];
  ctx.fillRect(left, y, right - left, VERSION - 1);
  const textLeft = Math.max(left, gutter);
  const text = period.is_proven ? `version ${period.version}` : `version ${period.version}, unverified`;
  drawText(ctx, text, textLeft + 5, y + VERSION / 2, right - textLeft - 8, isNew ? palette.surface : palette.ink);
}

/**
 * Draws an event from a node's log: deleted entries as their number, a candidacy as a circle, anything else as a tick.
 */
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
    traceCircle(ctx, x, middle, 3.5);
    ctx.fill();
    ctx.stroke();
  } else {
    ctx.fillStyle = form === "error" ? palette.bad : palette.soft;
    ctx.fillRect(x - 1, middle - 7, form === "error" ? 3 : 1, 14);
  }
}

/** The arrows of the messages in the window, or none if there are too many. Clients lie just above the tracks. */
function listArrows(state) {
  const { model, view, tops } = state;
  const sent = model["message.sent"];
  const took = model["message.took"]; // in microseconds plus 1; 0 for a message that was dropped
  // A message that was sent up to 50 ms before the window may arrive in it.
  const first = firstAtLeast(sent.length, (number) => sent[number] >= view.from - 50000);
  const after = firstAtLeast(sent.length, (number) => sent[number] > view.to);
  if (after - first > MESSAGES_MAX || !sent.length) return [];

  // For each name, the number of its node; -1 for a client.
  model.nodeNumbers ??= model["message.names"].all().map((name) => model.nodes.findIndex((node) => node.node === name));
  function toY(code) {
    const node = model.nodeNumbers[code];
    return node < 0 ? tops.tracks - 2 : tops.nodes + (node + 0.5) * state.nodeHeight;
  }
  const arrows = [];
  for (let number = first; number < after; number++) {
    arrows.push({
      number,
      fromX: state.x(sent[number]),
      fromY: toY(model["message.source"][number]),
      toX: state.x(sent[number] + Math.max(0, took[number] - 1)),
      toY: toY(model["message.target"][number]),
    });
  }
  return arrows;
}

/** Draws arrows from node to node. Those to and from clients are blue, and one that was dropped ends in a red cross. */
function drawMessages(state, ctx) {
  const { model, palette } = state;
  const paths = { soft: new Path2D(), accent: new Path2D(), bad: new Path2D() }; // by colour
  const clientsY = state.tops.tracks - 2;
  for (const { number, fromX, fromY, toX, toY } of listArrows(state)) {
    // An arrow begins and ends beside the bars of the nodes, not on them.
    const gap = Math.sign(toY - fromY) * 8;
    const startY = fromY === clientsY ? fromY : fromY + gap;
    const endY = toY === clientsY ? toY : toY - gap;
    if (!model["message.took"][number]) traceCross(paths.bad, fromX, startY, startY + Math.sign(endY - startY) * 9);
    else if (fromY === clientsY || toY === clientsY) traceArrow(paths.accent, fromX, startY, toX, endY);
    else traceArrow(paths.soft, fromX, startY, toX, endY);
  }
  ctx.lineWidth = 1;
  for (const [colour, path] of Object.entries(paths)) {
    ctx.strokeStyle = palette[colour];
    ctx.stroke(path);
  }
}

/** Adds a vertical line that ends in a cross. */
function traceCross(path, x, fromY, toY) {
  path.moveTo(x, fromY);
  path.lineTo(x, toY);
  for (const side of [-3, 3]) {
    path.moveTo(x - 3, toY - side);
    path.lineTo(x + 3, toY + side);
  }
}

function traceArrow(path, fromX, fromY, toX, toY) {
  path.moveTo(fromX, fromY);
  path.lineTo(toX, toY);
  const angle = Math.atan2(toY - fromY, toX - fromX);
  for (const side of [-0.4, 0.4]) {
    path.moveTo(toX, toY);
    path.lineTo(toX - 6 * Math.cos(angle + side), toY - 6 * Math.sin(angle + side));
  }
}
