// Keeps the view in the page's address, so that a link shows the same: #op=31807&z=41.2-41.6&q=k:17&lane=key
//
// op is the index of the selected operation, z the window, q the filter, and lane the grouping. lin=0 hides the order,
// and msg=1 shows the messages.

/** Shows the view that the address describes. A hash without "=" names a section, and is left to the browser. */
function readHash(state) {
  const { model, actions } = state;
  const hash = location.hash.slice(1);
  if (hash && !hash.includes("=")) return;
  const parameters = new URLSearchParams(hash.replaceAll("+", "%2B")); // a plus is not a space here

  const grouping = ["key", "node"].includes(parameters.get("lane")) ? parameters.get("lane") : "process";
  const filter = parameters.get("q") ?? "";
  if (grouping !== state.by || filter !== byId("filter").value) {
    state.by = grouping;
    byId("lane").value = grouping;
    actions.filter(filter);
  }

  const row = parameters.has("op") ? findRow(model, Number(parameters.get("op"))) : -1;
  state.order = parameters.get("lin") !== "0";
  if (row !== state.view.selected) actions.select(row, false);

  const [from, to] = (parameters.get("z") ?? "").split("-").map((part) => Number(part) * unitOf(model));
  const hasWindow = to > from;
  const anomaly = model.anomalies.find((candidate) => candidate.row === row) ?? model.anomalyOf.get(row);
  if (hasWindow) actions.show(from, to);
  else if (anomaly) actions.fit([...anomaly.rows, row]);
  else if (row >= 0) reveal(state, row);
  else actions.all();

  if (parameters.has("msg") !== Boolean(state.messages)) actions.toggleMessages();
  if (row >= 0 || hasWindow) byId("timeline").scrollIntoView({ behavior: "instant" });
}

/**
 * Writes the view to the address. A new selection adds an entry to the browser's history; panning and zooming don't.
 */
function writeHash(state) {
  const { model, view } = state;
  const round = (moment) => Number((moment / unitOf(model)).toFixed(6));
  const parameters = new URLSearchParams();
  if (view.selected >= 0) parameters.set("op", model.index[view.selected]);
  if (view.to - view.from < model.last - model.first) parameters.set("z", `${round(view.from)}-${round(view.to)}`);
  if (state.filterText) parameters.set("q", state.filterText);
  if (state.by !== "process") parameters.set("lane", state.by);
  if (!state.order) parameters.set("lin", "0");
  if (state.messages) parameters.set("msg", "1");

  const text = parameters.toString().replaceAll("+", "%20");
  if (`#${text}` === location.hash) return;
  if (!text && !location.hash.includes("=")) return; // keep the name of a section
  const address = text ? `#${text}` : location.pathname;
  const selectedBefore = new URLSearchParams(location.hash.slice(1)).get("op") ?? "";
  try {
    if ((parameters.get("op") ?? "") === selectedBefore) history.replaceState(null, "", address);
    else history.pushState(null, "", address);
  } catch {
    // A sandboxed frame may forbid it. The address then stays as it is.
  }
}
