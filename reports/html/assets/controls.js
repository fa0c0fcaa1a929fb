// Connects keys, buttons and fields to the actions of the timeline.

/**
 * Every action with its key. The help sheet, the keyboard and the buttons are made from this list.
 * `alias` is a second key, and `button` the value of data-do of the buttons that do the same.
 */
function listActions(state) {
  const { actions, model } = state;
  const isUnsuccessful = (row) => model.status[row] !== OK;
  const toggleOrder = () => {
    state.order = !state.order;
    actions.draw();
  };
  const focusFilter = () => {
    byId("filter").focus();
    byId("filter").select();
  };
  return [
    { key: "w", text: "zoom in", run: () => actions.zoom(0.5), alias: "+" },
    { key: "s", text: "zoom out", run: () => actions.zoom(2), alias: "-" },
    { key: "a", text: "move left", run: () => actions.pan(-0.25), alias: "ArrowLeft" },
    { key: "d", text: "move right", run: () => actions.pan(0.25), alias: "ArrowRight" },
    { key: "0", text: "whole run", run: actions.all, button: "all" },
    { key: "f", text: "fit the operation", run: () => actions.fit() },
    { key: "n", text: "next anomaly", run: () => actions.anomaly(1), button: "anomaly" },
    { key: "N", text: "previous anomaly", run: () => actions.anomaly(-1) },
    { key: "e", text: "next operation that did not succeed", run: () => actions.next(1, isUnsuccessful) },
    { key: "E", text: "previous operation that did not succeed", run: () => actions.next(-1, isUnsuccessful) },
    { key: "b", text: "next fault", run: () => actions.nextFault(1), button: "fault" },
    { key: "B", text: "previous fault", run: () => actions.nextFault(-1) },
    { key: ".", text: "next operation in the row", run: () => actions.step(1) },
    { key: ",", text: "previous operation in the row", run: () => actions.step(-1) },
    { key: "↓", text: "operation in the row below", run: () => actions.track(1), alias: "ArrowDown" },
    { key: "↑", text: "operation in the row above", run: () => actions.track(-1), alias: "ArrowUp" },
    { key: "k", text: "only the operation’s key; again: all", run: actions.onlyKey },
    { key: "m", text: "only what shows the anomaly; again: all", run: actions.onlyAnomaly },
    { key: "l", text: "where operations took effect, on or off", run: toggleOrder },
    { key: "]", text: "next step of that order", run: () => actions.along(1) },
    { key: "[", text: "previous step of that order", run: () => actions.along(-1) },
    { key: "g", text: "messages between the servers, on or off", run: actions.toggleMessages, button: "messages" },
    { key: "p", text: "pin the row to the top, or let it go", run: actions.pin },
    { key: "/", text: "filter", run: focusFilter },
    { key: "c", text: "copy a link to what is shown", run: copyAddress },
    { key: "t", text: "theme", run: nextTheme },
    { key: "?", text: "keys and filters", run: openHelp, button: "help" },
  ];
}

function wireControls(state) {
  const list = listActions(state);
  wireKeyboard(state, list);
  wireHelp(list);
  wireToolbar(state, list);
  wireSections(state);
  addEventListener("popstate", () => readHash(state));
}

/** Calls the handler with the element, for an event on any element that matches the selector now. */
function onEvery(selector, type, handler) {
  for (const element of document.querySelectorAll(selector)) element.addEventListener(type, () => handler(element));
}

/** Whether a key is meant for the browser or for a field, and not for the timeline. */
function isForeignKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey) return true;
  if (event.target.closest("input, select, textarea, dialog") || byId("help").open) return true;
  if (document.activeElement === byId("canvas")) return false;
  // Outside the timeline, arrows scroll the page, and the reader may have switched letters off.
  return event.key.startsWith("Arrow") || (event.key.length === 1 && !byId("letters").checked);
}

function wireKeyboard(state, list) {
  const sections = [...document.querySelectorAll("main section[id], #counterexample")].filter(
    (section) => section.id !== "verdict",
  );
  addEventListener("keydown", (event) => {
    if ((event.ctrlKey || event.metaKey) && event.key === "k") {
      event.preventDefault();
      openHelp();
      return;
    }
    if (isForeignKey(event)) return;
    const action = list.find(({ key, alias }) => key === event.key || alias === event.key);
    if (action) action.run();
    else if (event.key === "Escape") backOut(state);
    else if (event.key === "Enter" && event.target === document.body) byId("show-example")?.click();
    else if (/^[1-9]$/.test(event.key)) sections[event.key - 1]?.scrollIntoView();
    else return;
    event.preventDefault();
  });
}

/** The help sheet lists the actions, and has a field that searches them. */
function wireHelp(list) {
  byId("letters").checked = recall("letters") !== "off";
  byId("letters").addEventListener("change", (event) => remember("letters", event.target.checked ? "on" : "off"));
  for (const { key, text, run } of list) {
    const onclick = () => {
      byId("help").close();
      run();
    };
    byId("actions").append(el("li", {}, el("button", { type: "button", onclick }, text, el("kbd", {}, key))));
  }
  byId("find-action").addEventListener("input", (event) => {
    const wanted = event.target.value.toLowerCase();
    for (const item of byId("actions").children) item.hidden = !item.textContent.includes(wanted);
  });
  byId("find-action").addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    byId("actions").querySelector("li:not([hidden]) button")?.click();
  });
}

function wireToolbar(state, list) {
  const { actions, model } = state;
  for (const { button, run } of list) {
    if (button) onEvery(`[data-do="${button}"]`, "click", () => run());
  }

  // Filtering a long history takes a while, so wait longer for the next letter.
  const typingDelayMs = model.n > 50000 ? 160 : 40;
  let typingTimer = 0;
  byId("filter").addEventListener("input", () => {
    clearTimeout(typingTimer);
    typingTimer = setTimeout(actions.applyFilter, typingDelayMs);
  });
  const addSuggestions = () => {
    for (const { value, label } of listSuggestions(model)) byId("suggestions").append(el("option", { value, label }));
  };
  byId("filter").addEventListener("focus", addSuggestions, { once: true });
  byId("toolbar").addEventListener("submit", (event) => {
    event.preventDefault();
    actions.applyFilter();
  });

  byId("lane").addEventListener("change", (event) => {
    state.by = event.target.value;
    buildTracks(state);
    actions.layout();
  });
  byId("export").addEventListener("change", (event) => {
    exportFile(state, event.target.value);
    event.target.value = "";
  });
  byId("scroller").addEventListener("scroll", (event) => {
    state.scroll = event.target.scrollTop;
    actions.draw();
  });
  byId("table-view").addEventListener("toggle", () => showTable(state, actions));
}

/** The controls in the other sections of the page that act on the timeline. */
function wireSections({ actions, model }) {
  onEvery("#next-example", "click", () => {
    actions.anomaly(1);
    byId("timeline").scrollIntoView();
  });
  onEvery("[data-finding]", "click", (button) => {
    actions.anomaly(1, Number(button.dataset.finding));
    byId("timeline").scrollIntoView();
  });
  onEvery("[data-fault]", "click", (button) => {
    actions.showFault(Number(button.dataset.fault));
    byId("timeline").scrollIntoView();
  });
  onEvery("[data-shown]", "change", (checkbox) => {
    actions.hideFault(model.faults[checkbox.dataset.shown], !checkbox.checked);
    actions.applyFilter();
  });
}

function openHelp() {
  byId("help").showModal();
  byId("find-action").focus();
}

/** Undoes one thing, in this order: the marked interval, the selection, the filter, the zoom. */
function backOut(state) {
  const { actions, view } = state;
  if (state.range) markRange(state, null);
  else if (view.selected >= 0) actions.select(-1);
  else if (byId("filter").value) actions.filter("");
  else actions.all();
}
