// The panels that follow the window of the timeline: the table of operations, and the servers' logs.

const ROWS_SHOWN = 200;
const FAULT_EVENT = 3; // the value of "log.kind" for an event of the nemesis
const LOG_CLASSES = ["", "event", "error", "event"]; // by "log.kind"

/** The rows between two moments that pass the filter, up to a limit, and their total number. */
function listRows({ model, mask }, { from, to }, limit = Infinity) {
  const rows = [];
  let total = 0;
  visitRows(model, from, to, (row) => {
    if (!mask[row] || model.end[row] < from || model.start[row] > to) return;
    if (total < limit) rows.push(row);
    total++;
  });
  return { rows, total };
}

function showTable(state, actions) {
  if (!byId("table-view").open) return;
  const { model, view } = state;
  const { rows, total } = listRows(state, view, ROWS_SHOWN);
  const table = byId("table");
  // Keep the elements if the rows are the same. New ones would lose the focus, and a click that has begun.
  if (state.tableRows !== rows.join()) table.replaceChildren(...rows.map((row) => makeTableRow(model, actions, row)));
  state.tableRows = rows.join();
  table.querySelector("[aria-current]")?.removeAttribute("aria-current");
  table.children[rows.indexOf(view.selected)]?.setAttribute("aria-current", "true");
  let note = `${countText(total)} in view.`;
  if (total > rows.length)
    note = `The first ${rows.length} of ${countText(total)}; zoom in or filter to see the others.`;
  byId("table-note").textContent = note;
}

function makeTableRow(model, actions, row) {
  const cells = [
    String(model.index[row]),
    momentText(model, model.start[row]),
    clientText(model, model.process[row]),
    el("button", { type: "button", class: "plain", onclick: () => actions.select(row) }, operationText(model, row)),
    nameText(model.keys, model.key[row]),
    OUTCOMES[model.status[row]],
    lengthText(model, model.took[row]),
    nameText(model.names, model.node[row]),
  ];
  return el("tr", {}, ...cells.map((cell) => el("td", {}, cell)));
}

/** Lists the first log lines of the window. The events that began and ended the chosen fault are always listed. */
function showLogs(state, actions) {
  const { model, view } = state;
  const times = model["log.time"];
  const first = firstAtLeast(times.length, (entry) => times[entry] >= view.from);
  const after = firstAtLeast(times.length, (entry) => times[entry] > view.to);
  byId("log-view").hidden = !times.length;
  byId("log-note").textContent =
    `${countText(after - first)} of ${countText(times.length)} lines, for the visible time range`;

  const chosenEvents = model.faults[state.fault]?.events ?? [];
  const items = [];
  for (let entry = first; entry < after; entry++) {
    const isChosen = model["log.kind"][entry] === FAULT_EVENT && chosenEvents.includes(model["log.line"][entry]);
    if (entry < first + ROWS_SHOWN || isChosen) items.push(makeLogItem(state, actions, entry, isChosen));
  }
  const list = byId("log-lines");
  list.replaceChildren(...items);
  const chosen = list.querySelector("[aria-current]");
  if (state.scrollsToFault && chosen) list.scrollTop = chosen.offsetTop - list.offsetTop;
  state.scrollsToFault = false;
}

/** One log line. A click zooms in on its moment. */
function makeLogItem({ model, view }, actions, entry, isChosen) {
  const moment = model["log.time"][entry];
  const kind = model["log.kind"][entry];
  const source = kind === FAULT_EVENT ? "event" : "line";
  const attributes = {
    class: LOG_CLASSES[kind],
    "aria-current": isChosen ? "true" : undefined,
    title: `${source} ${model["log.line"][entry]}`,
    onclick() {
      const margin = (view.to - view.from) / 8;
      actions.show(moment - margin, moment + margin);
    },
  };
  const node = model["log.nodes"].at(model["log.file"][entry]);
  const text = el("span", { class: "text" }, model["log.texts"].at(entry));
  return el("li", attributes, el("span", {}, momentText(model, moment)), node, text);
}
