// Saves what the timeline shows as a file.

/** Saves the picture (png), the operations in the window (svg, csv, jsonl), or the whole run (trace). */
function exportFile(state, format) {
  const { model } = state;
  const { rows } = listRows(state, state.view);
  const listRecords = () => rows.map((row) => buildRecord(model, row));
  switch (format) {
    case "png":
      byId("canvas").toBlob((image) => download("timeline.png", image));
      break;
    case "svg":
      download("operations.svg", new Blob([renderSvg(state, rows)], { type: "image/svg+xml" }));
      break;
    case "csv":
      download("operations.csv", new Blob([renderCsv(listRecords())], { type: "text/csv" }));
      break;
    case "jsonl": {
      const lines = listRecords().map((record) => JSON.stringify(record));
      download("operations.jsonl", new Blob([lines.join("\n")], { type: "application/json" }));
      break;
    }
    case "trace":
      download("trace.json", new Blob([renderTrace(model)], { type: "application/json" }));
      break;
  }
}

function download(name, blob) {
  const link = el("a", { download: name, href: URL.createObjectURL(blob) });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 10000);
}

function renderCsv(records) {
  function quote(value) {
    const text = typeof value === "object" ? JSON.stringify(value) : String(value);
    return `"${text.replaceAll('"', '""')}"`;
  }
  const lines = [Object.keys(records[0] ?? {}).join(",")];
  for (const record of records) lines.push(Object.values(record).map(quote).join(","));
  return lines.join("\n");
}

/** All operations and faults in Chrome's Trace Event Format, which Perfetto reads. */
function renderTrace(model) {
  const traceEvents = [];
  function addSpan(fields, start, end) {
    traceEvents.push({ ph: "b", ...fields, ts: start });
    traceEvents.push({ ph: "e", ...fields, ts: end });
  }
  for (let row = 0; row < model.n; row++) {
    const fields = {
      cat: SHORT[model.status[row]],
      id: model.index[row],
      name: operationText(model, row),
      pid: 1,
      tid: model.process[row],
    };
    addSpan(fields, model.start[row], model.end[row]);
  }
  for (const [number, fault] of model.faults.entries()) {
    addSpan(
      { cat: "fault", id: `f${number}`, name: fault.name, pid: 2, tid: 0 },
      fault.start,
      fault.stop ?? model.last,
    );
  }
  return JSON.stringify({ traceEvents });
}

/** Creates an SVG element, and appends it to the parent if there is one. */
function addSvgElement(parent, tag, attributes, text = "") {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.textContent = text;
  parent?.append(element);
  return element;
}

/** Draws operations as SVG, in the tracks and the window of the timeline, with its axis and its faults. */
function renderSvg(state, rows) {
  const { model, view, palette, gutter, plotWidth, trackOf } = state;
  const tracks = [...new Set(rows.map((row) => trackOf[row]))].sort((a, b) => a - b);
  const tops = new Map(tracks.map((track, place) => [track, AXIS + FAULTS + place * TRACK_MAX]));
  const height = AXIS + FAULTS + tracks.length * TRACK_MAX;
  const svg = addSvgElement(null, "svg", {
    width: gutter + plotWidth + 40,
    height,
    "font-family": "monospace",
    "font-size": 11,
    fill: palette.ink,
  });

  function addBar(from, to, text, attributes) {
    const x = state.x(Math.max(from, view.from));
    const width = Math.max(1, state.x(Math.min(to, view.to)) - x);
    const rectangle = addSvgElement(svg, "rect", { x, width, ...attributes });
    addSvgElement(rectangle, "title", {}, text);
    if (width <= LABEL_WIDTH_MIN) return;
    const fits = text.length * LETTER_WIDTH < width - 8;
    const label = fits ? text : `${text.slice(0, (width - 15) / LETTER_WIDTH)}…`;
    addSvgElement(svg, "text", { x: x + 4, y: attributes.y + 12 }, label);
  }

  addSvgElement(svg, "rect", { width: "100%", height, fill: palette.surface });
  const { moments, step } = listTicks(state);
  for (const moment of moments) {
    addSvgElement(svg, "text", { x: state.x(moment), y: 14, "text-anchor": "middle" }, momentText(model, moment, step));
  }
  for (const fault of listVisibleFaults(state)) {
    const attributes = { y: AXIS, height, fill: palette.fault, "fill-opacity": 0.17 };
    addBar(fault.start, fault.stop ?? model.last, faultText(fault), attributes);
  }
  for (const [track, top] of tops)
    addSvgElement(svg, "text", { x: 2, y: top + 12 }, state.tracks[track].name.slice(0, 9));
  for (const row of rows) {
    const status = model.status[row];
    const fill = palette.outcome[Math.min(status, INFO)];
    const isDecisive = model.anomalyOf.get(row)?.row === row;
    addBar(model.start[row], model.end[row], `${operationText(model, row)}, ${OUTCOMES[status]}`, {
      class: "operation",
      y: tops.get(trackOf[row]),
      height: TRACK_MAX - 5,
      fill,
      "fill-opacity": 0.25,
      stroke: isDecisive ? palette.bad : fill,
    });
  }
  return new XMLSerializer().serializeToString(svg);
}
