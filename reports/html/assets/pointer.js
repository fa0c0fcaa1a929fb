// Handles the mouse and touch on the timeline: dragging, zooming, clicking, and the tooltip.

/** Connects the pointer's events. A drag remembers where it began, and the window at that time. */
function wirePointer(state) {
  const plots = byId("plots");
  const canvas = byId("canvas");
  const { actions, view } = state;
  const fingers = new Map(); // the x of each pointer that is down
  let drag = null;

  function locate(event) {
    const box = canvas.getBoundingClientRect();
    return [event.clientX - box.left, event.clientY - box.top];
  }

  /** The distance between two fingers; 0 for one. */
  function measurePinch() {
    if (fingers.size < 2) return 0;
    const [first, second] = fingers.values();
    return Math.max(8, Math.abs(first - second));
  }

  function onDown(event) {
    if (event.button) return; // only the main button, 0, drags
    const [x, y] = locate(event);
    canvas.setPointerCapture(event.pointerId);
    canvas.focus({ preventScroll: true });
    fingers.set(event.pointerId, x);
    drag = {
      x,
      from: view.from,
      to: view.to,
      pinch: measurePinch(),
      hasMoved: false,
      marksRange: event.shiftKey,
      overview: y < OVERVIEW ? gripOverview(state, x) : null,
    };
  }

  function onMove(event) {
    const [x, y] = locate(event);
    showCursor(state, x);
    if (!drag) {
      showTip(state, x, y);
      return;
    }
    fingers.set(event.pointerId, x);
    if (Math.abs(x - drag.x) > 3) drag.hasMoved = true;
    if (!drag.hasMoved) return;
    byId("tip").hidden = true;
    if (drag.overview) {
      dragOverview(state, drag.overview, x);
    } else if (drag.marksRange) {
      markRange(state, [state.moment(Math.min(drag.x, x)), state.moment(Math.max(drag.x, x))]);
    } else {
      plots.classList.add("dragging");
      const isPinch = fingers.size > 1 && drag.pinch > 0;
      dragWindow(state, drag, x, isPinch ? drag.pinch / measurePinch() : 1);
    }
  }

  function onUp(event) {
    fingers.delete(event.pointerId);
    plots.classList.remove("dragging");
    if (!drag || fingers.size) return;
    const { hasMoved, marksRange, overview } = drag;
    drag = null;
    if (event.type === "pointercancel" || overview) return;
    const [x, y] = locate(event);
    if (!hasMoved) onClick(state, x, y);
    else if (marksRange) showRange(state, x, y);
  }

  function onLeave() {
    if (!state.range) byId("tip").hidden = true;
    byId("cursor").hidden = true;
  }

  plots.addEventListener("wheel", (event) => onWheel(state, event, locate(event)[0]), { passive: false });
  canvas.addEventListener("pointerdown", onDown);
  canvas.addEventListener("pointermove", onMove);
  canvas.addEventListener("pointerup", onUp);
  canvas.addEventListener("pointercancel", onUp);
  canvas.addEventListener("pointerleave", onLeave);
  canvas.addEventListener("dblclick", () => actions.fit());
}

/** The moment at an x of the overview. */
function findOverviewMoment({ model, gutter, plotWidth }, x) {
  return model.first + ((x - gutter) / plotWidth) * (model.last - model.first);
}

/**
 * Begins a drag in the overview. Inside the window, it moves the window: `offset` is where it was gripped.
 * Anywhere else it moves one edge, and `anchor` is the moment of the other.
 */
function gripOverview(state, x) {
  const { model, view } = state;
  const moment = findOverviewMoment(state, x);
  const runLength = model.last - model.first;
  if (view.to - view.from >= runLength) return { anchor: moment };
  const tolerance = (runLength / state.plotWidth) * 7; // 7 pixels
  if (Math.abs(moment - view.from) < tolerance) return { anchor: view.to };
  if (Math.abs(moment - view.to) < tolerance) return { anchor: view.from };
  if (moment > view.from && moment < view.to) return { offset: moment - view.from };
  return { anchor: moment };
}

function dragOverview(state, { anchor, offset }, x) {
  const { actions, view } = state;
  const moment = findOverviewMoment(state, x);
  if (offset === undefined) actions.show(Math.min(moment, anchor), Math.max(moment, anchor));
  else actions.show(moment - offset, moment - offset + view.to - view.from);
}

/** Moves the window so that the moment that was gripped lies at x. A pinch also scales it. */
function dragWindow({ actions, gutter, plotWidth }, drag, x, scale) {
  const gripped = drag.from + ((drag.x - gutter) / plotWidth) * (drag.to - drag.from);
  const span = (drag.to - drag.from) * scale;
  const from = gripped - ((x - gutter) / plotWidth) * span;
  actions.show(from, from + span);
}

/** The wheel scrolls the page until the timeline is clicked or Ctrl is held, so that it never traps the reader. */
function onWheel(state, event, x) {
  let sideways = event.shiftKey ? event.deltaY : 0;
  if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) sideways = event.deltaX;
  const zooms = event.ctrlKey || event.metaKey || document.activeElement === byId("canvas");
  if (!sideways && !zooms) {
    byId("tip").hidden = true;
    return;
  }
  if (sideways) state.actions.pan(sideways / state.plotWidth);
  else state.actions.zoom(Math.exp(clamp(event.deltaY / 240, -1, 1)), state.moment(x));
  event.preventDefault();
}

/** Draws a cursor line through all plots, to line up a spike in one with the others. */
function showCursor(state, x) {
  const cursor = byId("cursor");
  const { view, gutter, plotWidth, model } = state;
  cursor.hidden = x < gutter || x > gutter + plotWidth;
  if (cursor.hidden) return;
  cursor.style.left = `${Math.round(x)}px`;
  cursor.classList.toggle("left", x > gutter + plotWidth - 90);
  cursor.firstElementChild.textContent = momentText(model, state.moment(x), (view.to - view.from) / plotWidth);
}

/** The operation under the pointer, in the tracks or in the latency chart; -1 for none. */
function findRowAt(state, x, y) {
  const { model, view, tops, plotWidth, tracks, trackHeight, tracksAreaHeight } = state;
  if (x < state.gutter || !state.ready) return -1;
  if (y >= tops.tracks && y < tops.tracks + tracksAreaHeight) {
    const track = Math.floor((y - tops.tracks + state.scroll) / trackHeight);
    if (track >= tracks.length) return -1;
    const tolerance = (5 / plotWidth) * (view.to - view.from); // 5 pixels
    return findNearestRow(state, track, state.moment(x), tolerance);
  }
  if (!model.timed || y < tops.latency || y > tops.latency + LATENCY || !state.hasPoints) return -1;
  let best = -1;
  let bestDistance = 9; // in pixels
  const [first, after] = rowsBetween(model, view.from, view.to);
  for (let row = first; row < after; row++) {
    if (!state.mask[row] || model.took[row] < 0) continue;
    const distance = Math.hypot(state.x(model.start[row]) - x, latencyY(state, model.took[row]) - y);
    if (distance < bestDistance) {
      best = row;
      bestDistance = distance;
    }
  }
  return best;
}

/** The shown faults that are active at an x of the timeline. */
function listFaultsAt(state, x) {
  const moment = state.moment(x);
  return listVisibleFaults(state).filter((fault) => isActiveBetween(fault, moment, moment));
}

/** Shows a tooltip for whatever is under the pointer. */
function showTip(state, x, y) {
  if (state.range) return;
  const { model, tops } = state;
  const lines = [];
  const row = findRowAt(state, x, y);
  if (row >= 0) {
    const outcome = [
      OUTCOMES[model.status[row]],
      model.errors.at(model.error[row]),
      lengthText(model, model.took[row]),
    ];
    const origin = [
      clientText(model, model.process[row]),
      nameText(model.keys, model.key[row]),
      nameText(model.names, model.node[row]),
    ];
    lines.push(operationText(model, row), outcome.filter(Boolean).join(", "), origin.filter(Boolean).join(", "));
  }
  if (y >= tops.nodes && y < tops.tracks - SPACE) lines.push(...describeNodeAt(state, x, y));
  if (x >= state.gutter) lines.push(...listFaultsAt(state, x).map(faultText));
  placeTip(
    x,
    y,
    lines.map((line, number) => el(number === 0 ? "b" : "div", {}, line)),
  );
}

/** The lines of a tooltip over the nodes: the log line of a mark, or else a message. */
function describeNodeAt(state, x, y) {
  const { model, view, tops } = state;
  const node = model.nodes[Math.floor((y - tops.nodes) / state.nodeHeight)];
  if (!node) return [];
  const tolerance = ((view.to - view.from) / state.plotWidth) * 6; // 6 pixels
  const mark = node.marks?.find((candidate) => Math.abs(candidate.time_ns / 1000 - state.moment(x)) < tolerance);
  if (mark?.log) return [`${node.node}: ${mark.log.text}`, `${mark.log.file}, line ${mark.log.line}`];
  return state.messages ? describeMessageAt(state, x, y) : [];
}

/** The distance from a point to the nearest point of an arrow. */
function measureDistance({ fromX, fromY, toX, toY }, x, y) {
  const width = toX - fromX;
  const height = toY - fromY;
  const projection = ((x - fromX) * width + (y - fromY) * height) / (width ** 2 + height ** 2 || 1);
  const share = clamp(projection, 0, 1);
  return Math.hypot(fromX + share * width - x, fromY + share * height - y);
}

/** The lines of a tooltip for the message whose arrow passes here. */
function describeMessageAt(state, x, y) {
  const { model } = state;
  const arrows = listArrows(state).filter((arrow) => measureDistance(arrow, x, y) < 4);
  if (!arrows.length) return [];
  arrows.sort((a, b) => measureDistance(a, x, y) - measureDistance(b, x, y));
  const { number } = arrows[0];
  function findName(column) {
    const name = model["message.names"].at(model[column][number]);
    return name === "control" ? "client" : name;
  }
  const took = model["message.took"][number];
  const fate = took ? durationText(took - 1) : "dropped";
  return [`${findName("message.source")} to ${findName("message.target")}, ${fate}`, model["message.texts"].at(number)];
}

/** Shows these elements as the tooltip: below the pointer, or above it if there is no room. */
function placeTip(x, y, elements) {
  const tip = byId("tip");
  const room = byId("plots").getBoundingClientRect();
  tip.hidden = !elements.length;
  tip.replaceChildren(...elements);
  const { width, height } = tip.getBoundingClientRect();
  const fitsBelow = y + 18 + height <= room.height;
  const top = fitsBelow ? y + 18 : y - height - 12;
  tip.style.left = `${clamp(x + 14, 0, room.width - width - 4)}px`;
  tip.style.top = `${top}px`;
}

/** A click on the name of a fault zooms to it. Any other click selects what is there, or nothing. */
function onClick(state, x, y) {
  const { tops, actions, model } = state;
  markRange(state, null);
  const isOnNames = y >= tops.faults && y < tops.nodes;
  const [fault] = isOnNames ? listFaultsAt(state, x) : [];
  if (fault) actions.showFault(model.faults.indexOf(fault));
  else actions.select(findRowAt(state, x, y), false);
}

/** Shows the interval [from, to] that the reader marked by dragging with Shift; null removes it. */
function markRange(state, range) {
  const box = byId("range");
  state.range = range;
  box.hidden = !range;
  byId("tip").classList.toggle("pinned", Boolean(range));
  if (!range) {
    byId("tip").hidden = true;
    return;
  }
  box.style.left = `${state.x(range[0])}px`;
  box.style.width = `${state.x(range[1]) - state.x(range[0])}px`;
}

/** Summarizes the marked interval, and offers actions for it. */
function showRange(state, x, y) {
  const { model, actions } = state;
  const [from, to] = state.range;
  const counts = [0, 0, 0];
  for (const row of listRows(state, { from, to }).rows) counts[Math.min(INFO, model.status[row])]++;
  const summary = counts.map((count, outcome) => `${countText(count)} ${OUTCOMES[outcome]}`).join(", ");
  const filterWord = `t:${(from / unitOf(model)).toFixed(6)}..${(to / unitOf(model)).toFixed(6)}`;

  function makeRangeButton(text, action) {
    const onclick = () => {
      action();
      markRange(state, null);
    };
    return el("button", { type: "button", class: "btn", onclick }, text);
  }
  placeTip(x, y, [
    el("b", {}, lengthText(model, to - from)),
    el("div", {}, summary),
    makeRangeButton("zoom here", () => actions.show(from, to)),
    makeRangeButton("only these", () => actions.filter(`${byId("filter").value} ${filterWord}`.trim())),
    makeRangeButton("copy", () => navigator.clipboard?.writeText(filterWord)),
  ]);
}
