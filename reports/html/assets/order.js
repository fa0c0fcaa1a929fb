// Shows where operations took effect: the linearizations that `reports/html/linearizations.py` packed.
//
// The columns "order.…" hold the order of each object, one object after another. A "place" is a position in them.
// An answer that no order allows has a place too, and "order.possible" then names the states that were possible.
// The columns "partial.…" hold the longest partial linearizations. Each follows the object's order from the place
// `first` to before `fork`, and continues with `size` steps of its own. The answer at the place `next` does not fit
// after it.

const ORDER_POINTS_MAX = 5000;
const STEPS_AROUND = 3; // the panel lists this many steps before and after the selected one

/** The place of an operation in the order of its object, or -1. */
function findPlace(model, row) {
  if (row < 0) return -1;
  model.placeOf ??= new Map(Array.from(model["order.index"], (index, place) => [index, place]));
  return model.placeOf.get(model.index[row]) ?? -1;
}

/**
 * The steps of the object's order from the place `first` to before `fork`, and those from `from` to before `to` in
 * "partial.…".
 */
function listSteps(model, first, fork, from = 0, to = 0) {
  const steps = [];
  for (let place = first; place < fork; place++) {
    steps.push({ index: model["order.index"][place], after: model["order.state"][place] });
  }
  for (let position = from; position < to; position++) {
    steps.push({ index: model["partial.index"][position], after: model["partial.state"][position] });
  }
  return steps;
}

/**
 * The partial linearizations that contain an operation, or end just before it. A candidate has:
 * `contains`; `length`, its number of operations; `behind`, 1 if it begins with an impossible answer, which does not
 * count; `next`; `longest`, whether no longer one exists; and `range`, the arguments for listSteps.
 */
function listPartialCandidates(model, row, place) {
  const candidates = [];
  let from = 0;
  for (const [partial, size] of model["partial.size"].entries()) {
    const first = model["partial.first"][partial];
    const fork = model["partial.fork"][partial];
    const next = model["partial.next"][partial];
    const behind = model["partial.behind"][partial];
    const to = from + size;
    // The impossible answer is the first step, so it is among its own steps only if it shares none with the order.
    const ownIndices = model["partial.index"].subarray(fork > first ? from : from + behind, to);
    const contains = (place >= first + behind && place < fork) || ownIndices.includes(model.index[row]);
    if (contains || next === place) {
      const length = fork - first + size - behind;
      candidates.push({ contains, length, behind, next, longest: true, range: [first, fork, from, to] });
    }
    from = to;
  }
  return candidates;
}

/** The candidate from the object's own order: the part around a place that lies between two impossible answers. */
function findOwnCandidate(model, place) {
  const objects = model["order.object"];
  const isImpossible = (other) => Boolean(model["order.possible"][other]);
  const isSameObject = (other) => objects[other] === objects[place];
  let first = place;
  while (isSameObject(first - 1) && !isImpossible(first - 1)) first--;
  let fork = place;
  while (isSameObject(fork) && !isImpossible(fork)) fork++;
  const behind = isSameObject(first - 1) ? 1 : 0;
  return {
    contains: !isImpossible(place),
    length: fork - first,
    behind,
    next: isSameObject(fork) ? fork : -1,
    longest: false,
    range: [first - behind, fork],
  };
}

/**
 * The longest order that contains an operation. For an answer that fits none, the longest order before it. Null if no
 * order is known. It is a candidate with `steps`, their `rows`, and `at`: the position of the operation among the
 * steps.
 */
function findOrder(state, row) {
  if (row < 0) return null;
  if (state.shownOrder?.row === row) return state.shownOrder;
  const { model } = state;
  const place = findPlace(model, row);
  const candidates = listPartialCandidates(model, row, place);
  if (place >= 0) candidates.push(findOwnCandidate(model, place));
  candidates.sort((a, b) => b.contains - a.contains || b.length - a.length);
  const [best] = candidates;
  if (!best) return null;

  // Each step takes effect as early as it can: just after its start, but not before the step before it.
  const steps = listSteps(model, ...best.range);
  let moment = -Infinity;
  for (const step of steps) {
    step.row = findRow(model, step.index);
    const start = model.start[step.row];
    const end = model.end[step.row];
    const justAfterStart = start + Math.min(end - start, 1) / 2;
    moment = Math.min(Math.max(moment, justAfterStart), end);
    step.moment = moment;
  }
  if (best.next >= 0) {
    const misfit = findRow(model, model["order.index"][best.next]);
    steps.push({
      row: misfit,
      misfit: true,
      moment: Math.min(Math.max(moment, model.start[misfit]), model.end[misfit]),
    });
  }
  if (best.behind) steps[0].misfit = true;
  state.shownOrder = {
    ...best,
    steps,
    row,
    rows: new Set(steps.map((step) => step.row)),
    at: steps.findLastIndex((step) => step.row === row),
  };
  return state.shownOrder;
}

const orderStepText = (model, step) =>
  `${clientText(model, model.process[step.row])} ${operationText(model, step.row)}`;

/** The panel's part about the order: what the operation did in it, which order it is, and the steps around it. */
function describeOrder(state, actions, row) {
  const { model } = state;
  const order = findOrder(state, row);
  if (!order) return [];
  const list = el("ol", { "aria-label": "Order of its key" });
  for (const [position, step] of order.steps.entries()) {
    if (Math.abs(position - order.at) > STEPS_AROUND) continue;
    const attributes = {
      "aria-current": position === order.at ? "true" : undefined,
      class: step.misfit ? "bad" : undefined,
      onclick: () => actions.select(step.row),
    };
    const sign = step.misfit ? "✗" : "•";
    list.append(el("li", attributes, `${sign} ${orderStepText(model, step)}`.slice(0, LIST_ITEM_LETTERS)));
  }
  return [describeEffect(model, order), el("p", { class: "quiet" }, orderText(model, order)), list];
}

/** A paragraph about the state before and after the selected operation, or about why it does not fit. */
function describeEffect(model, { steps, at, row }) {
  const place = findPlace(model, row);
  const possible = place < 0 ? 0 : model["order.possible"][place];
  if (possible) {
    const reason = `No linearization allows this response. The value could only be ${model.states.at(possible)}.`;
    return el("p", { class: "bad" }, el("b", {}, "Impossible here. "), reason);
  }
  if (steps[at].misfit) return el("p", { class: "bad" }, "It does not fit here.");
  const before = at > 0 ? model.states.at(steps[at - 1].after) : "the initial state";
  const after = model.states.at(steps[at].after);
  const effect = before === after ? `It found ${after}.` : `It changed ${before} to ${after}.`;
  return el("p", {}, el("b", {}, "Took effect here. "), effect);
}

/** "Shown: the longest order that contains it, 12 operations. After it, p3 read: 5 does not fit." */
function orderText(model, { steps, at, row, length, behind, next, longest }) {
  let kind = "the longest order";
  if (!longest) kind = next < 0 ? "an order" : "an order, perhaps not the longest,";
  let relation = "that contains it";
  if (steps[at].misfit) relation = at > 0 ? "before it" : "behind it";
  let size = length === 1 ? "1 operation" : `${countText(length)} operations`;
  if (behind) size += " since the last impossible response";

  const last = steps.at(-1);
  let ending = "";
  if (next < 0) ending = "It explains every response.";
  else if (last.row !== row) ending = `After it, ${orderStepText(model, last).slice(0, 60)} does not fit.`;
  return `Shown: ${kind} ${relation}, ${size}. ${ending}`;
}

/** Fades all operations except those of the order. */
function fadeOthers(state, ctx, boxes, inset) {
  const order = state.order ? findOrder(state, state.view.selected) : null;
  if (!order) return;
  ctx.globalAlpha = 0.6;
  ctx.fillStyle = state.palette.surface;
  ctx.fillRect(state.gutter, state.tops.tracks, state.plotWidth, state.tracksAreaHeight);
  ctx.globalAlpha = 1;
  drawBoxes(
    state,
    ctx,
    boxes.filter((row) => order.rows.has(row)),
    inset,
  );
}

/** Draws a point where each operation of the order took effect, and joins the points. */
function drawOrder(state, ctx) {
  const { view, trackOf, trackHeight, palette, mask } = state;
  const order = state.order ? findOrder(state, view.selected) : null;
  const steps = order?.steps ?? [];
  // One more step on each side, so that the line reaches the edges of the window.
  const first = Math.max(0, firstAtLeast(steps.length, (position) => steps[position].moment >= view.from) - 1);
  const after = firstAtLeast(steps.length, (position) => steps[position].moment > view.to) + 1;
  if (after - first > ORDER_POINTS_MAX) return;
  const points = [];
  for (const { row, moment, misfit } of steps.slice(first, after)) {
    if (mask[row]) points.push({ x: state.x(moment), y: state.trackTop(trackOf[row]) + trackHeight / 2, misfit });
  }
  ctx.strokeStyle = palette.ink;
  ctx.lineWidth = 1;
  ctx.beginPath();
  for (const { x, y } of points) ctx.lineTo(x, y);
  ctx.stroke();
  for (const { x, y, misfit } of points) {
    ctx.fillStyle = misfit ? palette.bad : palette.surface;
    traceCircle(ctx, x, y, misfit ? 4.5 : 3);
    ctx.fill();
    ctx.stroke();
  }
}
