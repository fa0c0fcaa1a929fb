// The state of the timeline, and the actions that change it. Drawing is left to the next frame.

const WINDOW_MIN = 10; // in microseconds
const PANELS_DELAY_MS = 120; // the table, the logs and the address are updated once the view has rested for this long

/** Creates the state and shows the timeline. layOut and buildTracks add further fields to the state. */
function startTimeline(model) {
  const state = {
    model,
    view: { from: model.first, to: model.last, selected: -1 }, // the window, and the selected row
    by: "process", // what the tracks are grouped by
    pinned: new Set(), // the names of the tracks that stay at the top
    hidden: new Set(), // the faults that are switched off
    outcomes: [true, true, true], // whether ok, fail and info are shown
    order: true, // whether the order of the selected operation is drawn
    filter: "", // not empty if any operation is hidden
    mask: new Uint8Array(model.n).fill(1), // by row: 1 if it is shown
    whole: model.whole, // the histograms of the shown operations, over the whole run
    scroll: 0,
    buffers: {},
    palette: readPalette(),
    // The canvas is opaque, so that the browser need not blend it with what is behind it.
    ctx: byId("canvas").getContext("2d", { alpha: false }),
  };
  const { view } = state;
  state.x = (moment) => state.gutter + ((moment - view.from) / (view.to - view.from)) * state.plotWidth;
  state.moment = (x) => view.from + ((x - state.gutter) / state.plotWidth) * (view.to - view.from);
  state.actions = {};
  addViewActions(state, state.actions);
  addSelectionActions(state, state.actions);
  addFaultActions(state, state.actions);
  addFilterActions(state, state.actions);
  byId("no-script").hidden = true;
  byId("viewer").hidden = false;
  state.actions.applyFilter();
  new ResizeObserver(() => {
    state.actions.layout();
    paint(state); // a resized canvas is black, and the next frame would come too late
  }).observe(byId("plots"));
  return state;
}

/** The start of the selected operation, or else the middle of the window. */
function findFocus({ model, view }) {
  return view.selected < 0 ? (view.from + view.to) / 2 : model.start[view.selected];
}

/** The actions that draw, and that move the window. */
function addViewActions(state, actions) {
  const { model, view } = state;
  let frameRequest = 0;
  let panelsTimer = 0;

  function drawFrame() {
    frameRequest = 0;
    paint(state);
    document.documentElement.dataset.drawn = `${view.from} ${view.to}`; // tests wait for this
  }

  function updatePanels() {
    if (!state.ready) return;
    showTable(state, actions);
    showLogs(state, actions);
    writeHash(state);
  }

  actions.draw = () => {
    frameRequest ||= requestAnimationFrame(drawFrame);
    clearTimeout(panelsTimer);
    panelsTimer = setTimeout(updatePanels, PANELS_DELAY_MS);
  };

  actions.layout = () => {
    layOut(state);
    actions.draw();
  };

  /** Moves the window to this interval, but keeps it within the run. */
  actions.show = (from, to) => {
    const span = Math.min(model.last - model.first, Math.max(WINDOW_MIN, to - from));
    const middle = (from + to) / 2;
    view.from = Math.min(model.last - span, Math.max(model.first, middle - span / 2));
    view.to = view.from + span;
    actions.draw();
  };

  /** Multiplies the length of the window. The moment `anchor` stays where it is. */
  actions.zoom = (factor, anchor = (view.from + view.to) / 2) => {
    actions.show(anchor - (anchor - view.from) * factor, anchor + (view.to - anchor) * factor);
  };

  actions.pan = (share) => {
    const shift = share * (view.to - view.from);
    actions.show(view.from + shift, view.to + shift);
  };

  actions.all = () => actions.show(model.first, model.last);

  /** Zooms to these rows, and scrolls to the last one. Of an unanswered operation, only the start counts. */
  actions.fit = (rows = [view.selected]) => {
    if (!rows.length || rows[0] < 0) return;
    const from = Math.min(...rows.map((row) => model.start[row]));
    const to = Math.max(...rows.map((row) => (model.took[row] < 0 ? model.start[row] : model.end[row])));
    const margin = Math.max(WINDOW_MIN * 4, (to - from) * 0.35);
    actions.show(from - margin, to + margin);
    scrollToTrack(state, state.trackOf[rows.at(-1)]);
  };

  /** Switches the messages on or off. If the window has too many to draw, or none, it moves to some. */
  actions.toggleMessages = () => {
    const sent = model["message.sent"];
    if (!sent.length) return;
    state.messages = !state.messages;
    byId("messages").setAttribute("aria-pressed", String(state.messages));
    actions.layout();
    if (!state.messages || listArrows(state).length) return;
    const focus = findFocus(state);
    const last = sent.length - 1;
    const nearest = Math.min(
      last,
      firstAtLeast(sent.length, (number) => sent[number] >= focus),
    );
    const around = Math.floor(MESSAGES_MAX / 4);
    actions.show(sent[Math.max(0, nearest - around)], sent[Math.min(last, nearest + around)]);
  };

  /** Pins the track of the selected operation to the top, or releases it. */
  actions.pin = () => {
    const track = state.tracks[state.trackOf[view.selected]];
    if (!track?.name) return;
    if (state.pinned.has(track.name)) state.pinned.delete(track.name);
    else state.pinned.add(track.name);
    buildTracks(state);
    actions.layout();
  };
}

/** The actions that select an operation. `direction` is 1 for the next one, and -1 for the previous one. */
function addSelectionActions(state, actions) {
  const { model, view } = state;

  /** Selects a row, or nothing with -1. A filter that hides the row is cleared. */
  actions.select = (row, bringsIntoView = true) => {
    view.selected = row;
    if (row >= 0 && !state.mask[row]) actions.filter("");
    if (row >= 0 && bringsIntoView) reveal(state, row);
    showDetails(state, actions);
    actions.draw();
  };

  /** Shows the first anomaly of a finding, or else the next anomaly. After the last one comes the first. */
  actions.anomaly = (direction = 1, finding = 0) => {
    const anomalies = model.anomalies.filter((anomaly) => anomaly.rows.length);
    if (!anomalies.length) return;
    let current = anomalies.indexOf(state.anomaly);
    if (!state.anomaly && direction < 0) current = 0;
    const next = anomalies[(current + direction + anomalies.length) % anomalies.length];
    const anomaly = anomalies.find((candidate) => candidate.finding === finding) ?? next;
    state.anomaly = anomaly;
    actions.select(anomaly.row, false);
    actions.fit([...anomaly.rows, anomaly.row]);
    // The counterexample's example may retell an anomaly with other operations. Then it is not counted again.
    const reported = model.anomalies.filter((candidate) => candidate.finding !== undefined);
    const position = reported.indexOf(anomaly);
    const label = position < 0 ? "the counterexample's example" : `example ${position + 1} of ${reported.length}`;
    if (byId("example")) byId("example").textContent = label;
  };

  /** Selects the next shown row for which `isWanted` holds. */
  actions.next = (direction, isWanted) => {
    const current = view.selected < 0 && direction < 0 ? model.n : view.selected;
    for (let row = current + direction; row >= 0 && row < model.n; row += direction) {
      if (state.mask[row] && isWanted(row)) {
        actions.select(row);
        return;
      }
    }
  };

  /** Selects the next operation in the same track. */
  actions.step = (direction) => actions.next(direction, (row) => state.trackOf[row] === state.trackOf[view.selected]);

  /** Selects the nearest operation in the next track that has one in reach. */
  actions.track = (direction) => {
    const focus = findFocus(state);
    let track = direction > 0 ? 0 : state.tracks.length - 1;
    if (view.selected >= 0) track = state.trackOf[view.selected] + direction;
    for (; track >= 0 && track < state.tracks.length; track += direction) {
      const row = findNearestRow(state, track, focus, view.to - view.from);
      if (row >= 0) {
        actions.select(row);
        return;
      }
    }
  };

  /** Selects the next step of the order that is shown. At its ends, continues in the object's own order. */
  actions.along = (direction) => {
    const order = findOrder(state, view.selected);
    if (!order) return;
    const at = order.at + direction;
    const step = order.steps[at];
    if (step) {
      state.shownOrder = { ...order, at, row: step.row }; // stay in this order, even if the step is in a longer one
      actions.select(step.row);
      return;
    }
    const place = findPlace(model, view.selected);
    const objects = model["order.object"];
    if (place >= 0 && objects[place + direction] === objects[place]) {
      actions.select(findRow(model, model["order.index"][place + direction]));
    }
  };
}

function addFaultActions(state, actions) {
  const { model } = state;

  /** Zooms to a fault, given by its position in model.faults. */
  actions.showFault = (number) => {
    const fault = model.faults[number];
    if (!fault) return;
    state.fault = number;
    state.scrollsToFault = true;
    const stop = fault.stop ?? model.last;
    const margin = Math.max(1000, (stop - fault.start) * 0.15);
    actions.show(fault.start - margin, stop + margin);
  };

  actions.nextFault = (direction) => {
    const current = state.fault ?? (direction > 0 ? -1 : 0);
    actions.showFault((current + direction + model.faults.length) % model.faults.length);
  };

  actions.hideFault = (fault, isHidden) => {
    if (isHidden) state.hidden.add(fault);
    else state.hidden.delete(fault);
    const checkbox = document.querySelector(`[data-shown="${model.faults.indexOf(fault)}"]`);
    if (checkbox) checkbox.checked = !isHidden;
    actions.draw();
  };
}

function addFilterActions(state, actions) {
  const { model, view } = state;

  actions.applyFilter = () => applyFilter(state, actions);

  /** Replaces the filter, and shows all outcomes again. */
  actions.filter = (text) => {
    byId("filter").value = text;
    state.outcomes.fill(true);
    actions.applyFilter();
  };

  /** Sets the filter to one word, or clears it if it begins with that word already. Then zooms to `rows`, if any. */
  function toggleFilter(word, rows) {
    const isSet = splitFilter(byId("filter").value)[0] === word;
    actions.filter(isSet ? "" : word);
    if (rows) actions.fit(rows);
    scrollToTrack(state, state.trackOf[view.selected]);
    showDetails(state, actions);
  }

  actions.onlyKey = () => {
    if (view.selected >= 0) toggleFilter(formatToken("k", model.keys.at(model.key[view.selected])));
  };

  actions.onlyAnomaly = () => {
    const anomaly = model.anomalyOf.get(view.selected) ?? state.anomaly ?? model.anomalies[0];
    if (anomaly) toggleFilter(`anomaly:${anomaly.number}`, anomaly.rows);
  };

  /** Shows every operation: in the time of these rows, or in the whole run. */
  actions.widen = (rows) => {
    toggleFilter("", rows);
    if (!rows) actions.all();
  };

  /** Shows an operation that the filter hides, or hides it again. */
  actions.restore = (row) => {
    const text = byId("filter").value;
    const index = String(model.index[row]);
    const indices = new Set(listRestoredIndices(text));
    if (indices.has(index)) indices.delete(index);
    else indices.add(index);
    const words = splitFilter(text).filter((word) => !word.startsWith(WITH));
    if (indices.size) words.push(WITH + [...indices].join("|"));
    actions.filter(words.join(" "));
    showDetails(state, actions);
  };
}

/** Scrolls an operation into view, and zooms in if it is too small to see. */
function reveal(state, row) {
  const { model, view, plotWidth, actions } = state;
  const took = Math.max(0, model.took[row]);
  const span = view.to - view.from;
  const isInside = model.start[row] >= view.from && model.start[row] + took <= view.to;
  const isTiny = took * plotWidth < span * 2; // narrower than two pixels
  if (!isInside || isTiny) {
    const middle = model.start[row] + took / 2;
    const newSpan = Math.min(span, Math.max(took * 60, WINDOW_MIN * 100));
    actions.show(middle - newSpan / 2, middle + newSpan / 2);
  }
  scrollToTrack(state, state.trackOf[row]);
}

/** Scrolls a track to the middle, unless it is in view. */
function scrollToTrack(state, track) {
  const top = track * state.trackHeight;
  const isOutOfView = top < state.scroll || top > state.scroll + state.tracksAreaHeight - state.trackHeight;
  if (track >= 0 && isOutOfView) byId("scroller").scrollTop = Math.max(0, top - state.tracksAreaHeight / 2);
}

/** Applies the text of the filter box and the switches of the legend. After a mistake, the last good result stays. */
function applyFilter(state, actions) {
  const { model, mask } = state;
  const box = byId("filter");
  const text = box.value.trim();
  document.documentElement.dataset.filter = text; // tests wait for this
  let test;
  try {
    test = compileFilter(model, text);
    byId("filter-hint").textContent = "";
    box.removeAttribute("aria-invalid");
  } catch (error) {
    byId("filter-hint").textContent = error.message;
    box.setAttribute("aria-invalid", "true");
    return;
  }

  const counts = [0, 0, 0]; // the matches by outcome, whether that outcome is switched on or not
  let shown = 0;
  for (let row = 0; row < model.n; row++) {
    const outcome = Math.min(INFO, model.status[row]);
    const matches = text === "" || test(row);
    if (matches) counts[outcome]++;
    mask[row] = matches && state.outcomes[outcome] ? 1 : 0;
    shown += mask[row];
  }
  const showsAll = shown === model.n;
  state.filter = showsAll ? "" : text || "outcomes";
  state.filterText = text;
  updateWholeHistograms(state);
  showLegend(state, counts);

  const share = showsAll ? `all ${countText(model.total)}` : `${countText(shown)} of ${countText(model.n)}`;
  const samplingNote = model.kept ? `. ${model.kept}` : "";
  byId("shown").textContent = `${share} operations${samplingNote}`;
  buildTracks(state);
  actions.layout();
}

/** Sets the histograms of the whole run. They are so fine that any window too small for them holds few operations. */
function updateWholeHistograms(state) {
  const { model, mask } = state;
  const slices = 2 ** Math.ceil(Math.log2(Math.max(model.slices, model.n / 64)));
  // Those that came with the page must do if it has only a sample of the operations, and they do for the first picture.
  const isSample = model.n < model.total;
  if (!state.filter && (isSample || slices === model.slices || !state.ready)) state.whole = model.whole;
  else state.whole = buildHistograms(model, mask, model.first, (model.last - model.first) / slices, slices);
}

/** Builds the legend, which also switches outcomes and faults on and off. `counts` has the matches by outcome. */
function showLegend(state, counts) {
  const { model, actions } = state;
  const entries = [];
  const makeSwatch = (name) => el("i", { class: `swatch-${name}` });
  function makeFaultSwatch(family) {
    const canvas = el("canvas", { width: 18, height: 10 });
    const ctx = canvas.getContext("2d");
    const { tint, pattern } = state.palette.families[family];
    for (const style of [tint, pattern]) {
      ctx.fillStyle = style;
      ctx.fillRect(0, 0, canvas.width, canvas.height);
    }
    return canvas;
  }
  function addLabel(swatch, text) {
    entries.push(el("span", {}, makeSwatch(swatch), text));
  }
  function addSwitch(swatch, text, isOn, onclick) {
    entries.push(el("button", { type: "button", "aria-pressed": String(isOn), onclick }, swatch, text));
  }

  for (const [outcome, count] of counts.entries()) {
    addSwitch(makeSwatch(SHORT[outcome]), `${countText(count)} ${OUTCOMES[outcome]}`, state.outcomes[outcome], () => {
      state.outcomes[outcome] = !state.outcomes[outcome];
      actions.applyFilter();
    });
  }
  if (model.anomalies.length) addLabel("bad", "reveals an anomaly");
  for (const kind of listFaultKinds(model)) {
    const faults = model.faults.filter((fault) => fault.kind === kind);
    const isShown = faults.some((fault) => !state.hidden.has(fault));
    addSwitch(makeFaultSwatch(faults[0].family), kind, isShown, () => {
      for (const fault of faults) actions.hideFault(fault, isShown);
      showLegend(state, counts);
    });
  }
  const roles = model.nodes.flatMap((node) => node.roles ?? []);
  if (roles.some((role) => role.state === "leader")) addLabel("leader", "leader, with its generation");
  if (roles.some((role) => role.state === "replaced")) addLabel("replaced", "acts as leader, but was replaced");
  if (roles.some((role) => role.state !== "follower" && role.is_time_ambiguous)) {
    entries.push(el("span", {}, "~ its start or end is ambiguous because of clock skew"));
  }
  if (model.nodes.some((node) => node.marks?.some((mark) => mark.form === "deleted"))) {
    entries.push(el("span", {}, "−N: log entries rolled back"));
  }
  byId("legend").replaceChildren(...entries);
}
