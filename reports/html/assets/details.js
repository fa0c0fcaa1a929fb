// The panel with the details of the selected operation.

const RESTORABLE_MAX = 8;
const FAULT_NAMES_MAX = 4;
const LIST_ITEM_LETTERS = 42;

/** A button of the panel. `key` is the key that does the same; "" for none. */
function makeButton(text, key, action) {
  const button = el("button", { type: "button", class: "btn", onclick: action }, text, " ");
  if (key) button.append(el("kbd", {}, key));
  return button;
}

function showDetails(state, actions) {
  const { model } = state;
  const row = state.view.selected;
  const panel = byId("details");
  panel.replaceChildren();
  panel.hidden = row < 0;
  byId("stage").classList.toggle("open", row >= 0);
  if (row < 0) return;

  const status = model.status[row];
  const outcome = OUTCOMES[status][0].toUpperCase() + OUTCOMES[status].slice(1);
  panel.append(el("h3", {}, operationText(model, row)));
  panel.append(el("p", {}, el("b", {}, `${outcome}. `), MEANING[status]));

  const anomaly = model.anomalyOf.get(row);
  if (anomaly) panel.append(...describeAnomaly(actions, anomaly, row));
  panel.append(...describeOrder(state, actions, row));
  if (anomaly) panel.append(...offerHiddenOperations(state, actions, anomaly));

  const facts = el("dl");
  for (const [name, text] of Object.entries(listFacts(model, row))) {
    if (text) facts.append(el("dt", {}, name), el("dd", {}, text));
  }
  const record = buildRecord(model, row);
  panel.append(
    facts,
    makeButton("before", ",", () => actions.step(-1)),
    makeButton("after", ".", () => actions.step(1)),
    makeButton("fit", "f", () => actions.fit()),
    makeButton("its key only", "k", actions.onlyKey),
    makeButton("copy", "", (event) => copy(event.currentTarget, JSON.stringify(record))),
    makeButton("close", "Esc", () => actions.select(-1)),
    el("details", {}, el("summary", {}, "as recorded"), el("pre", { tabindex: "0" }, JSON.stringify(record, null, 1))),
  );
}

/** The sentence of an anomaly, and buttons that show more or less of the history around it. */
function describeAnomaly(actions, anomaly, row) {
  const lead = anomaly.row === row ? "This reveals an anomaly. " : "Part of an anomaly. ";
  const buttons = [
    makeButton("whole", "", () => actions.widen()),
    makeButton("window", "", () => actions.widen(anomaly.rows)),
    makeButton("minimal", "m", actions.onlyAnomaly),
  ];
  return [
    el("p", { class: "bad" }, el("b", {}, lead), anomaly.sentence),
    el("div", { role: "group", "aria-label": "How much of the history is shown" }, ...buttons),
  ];
}

/** While the filter shows only this anomaly, lists some operations that ran at the same time. A click restores one. */
function offerHiddenOperations(state, actions, anomaly) {
  if (splitFilter(state.filterText)[0] !== `anomaly:${anomaly.number}`) return [];
  const { model, mask } = state;
  const concurrent = findConcurrentRows(model, anomaly.rows);

  // Prefer operations on the anomaly's keys, and then those that start near its decisive operation.
  const keys = new Set(anomaly.rows.map((row) => model.key[row]));
  const isOnItsKey = (row) => keys.has(model.key[row]);
  const distance = (row) => Math.abs(model.start[row] - model.start[anomaly.row]);
  concurrent.sort((a, b) => isOnItsKey(b) - isOnItsKey(a) || distance(a) - distance(b));
  const offered = concurrent.slice(0, RESTORABLE_MAX).sort((a, b) => a - b);

  const list = el("ul", { class: "restorable" });
  for (const row of offered) {
    const words = [
      clientText(model, model.process[row]),
      operationText(model, row),
      nameText(model.keys, model.key[row]),
    ];
    const attributes = {
      type: "button",
      class: "plain",
      "aria-pressed": String(mask[row] === 1),
      onclick: () => actions.restore(row),
    };
    list.append(el("li", {}, el("button", attributes, words.join(" ").slice(0, LIST_ITEM_LETTERS))));
  }
  const onItsKeys = concurrent.filter(isOnItsKey).length;
  let text = `${countText(concurrent.length)} more went on at that time, ${countText(onItsKeys)} of them on its keys. `;
  if (offered.length) text += "Click to put back:";
  return [el("p", { class: "quiet" }, text), list];
}

/** The other rows that were under way between the first start and the last answer of these rows. */
function findConcurrentRows(model, rows) {
  const from = Math.min(...rows.map((row) => model.start[row]));
  const to = Math.max(...rows.map((row) => model.start[row] + Math.max(0, model.took[row])));
  const [first, after] = rowsBetween(model, from, to);
  const concurrent = [];
  for (let row = first; row < after; row++) {
    if (model.end[row] >= from && !rows.includes(row)) concurrent.push(row);
  }
  return concurrent;
}

/** The facts about an operation, by their labels. A fact that does not apply is "". */
function listFacts(model, row) {
  const faults = model.faults.filter((fault) => isActiveBetween(fault, model.start[row], model.end[row]));
  let faultNames = faults
    .slice(0, FAULT_NAMES_MAX)
    .map((fault) => fault.name)
    .join("; ");
  if (faults.length > FAULT_NAMES_MAX) faultNames += ` and ${faults.length - FAULT_NAMES_MAX} more`;
  const session = sessionOf(model, row);
  const hasVersion = model.generation[row] >= 0;
  return {
    client: clientText(model, model.process[row]),
    key: nameText(model.keys, model.key[row]),
    node: nameText(model.names, model.node[row]),
    session: session === model.process[row] ? "" : model.names.at(session),
    start: momentText(model, model.start[row], 10),
    "wall clock": wallText(model, model.start[row]),
    took: lengthText(model, model.took[row]),
    version: hasVersion ? `generation ${model.generation[row]}, index ${model.log_index[row]}` : "",
    error: model.errors.at(model.error[row]),
    faults: faultNames,
  };
}

/** The operation as it appears in the history, except for truncated values. */
function buildRecord(model, row) {
  function parseValue(code) {
    const text = model.values.at(code);
    try {
      return JSON.parse(text);
    } catch {
      return text; // a truncated value is no longer JSON
    }
  }
  const record = {
    index: model.index[row],
    start_us: model.start[row],
    took_us: model.took[row] < 0 ? null : model.took[row],
    process: clientText(model, model.process[row]),
    type: SHORT[model.status[row]],
    f: model.fs.at(model.f[row]),
    key: nameText(model.keys, model.key[row]) || null,
    value: parseValue(model.argument[row]),
    result: parseValue(resultOf(model, row)),
    node: nameText(model.names, model.node[row]) || null,
  };
  if (model.error[row]) record.error = model.errors.at(model.error[row]);
  return record;
}
