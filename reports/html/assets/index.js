// The index of all runs: its filters, its table, and marking findings as known.
//
// A row of the table has `runs`, each as [name, sign, link]. The sign is "" unless the run failed.

const PAGE_ROWS = 30;
const ROW_RUNS = 6;
const DAY_MS = 86_400_000;
const FILTERS = ["text", "state", "where", "fault"]; // the fields of `view` that the address keeps

const { store } = byId("data").dataset;
const { rows, days, words } = JSON.parse(byId("data").textContent);
const view = {
  text: "",
  state: "",
  where: "",
  fault: "",
  shown: PAGE_ROWS, // how many rows the table has at most
  at: -1, // the row that the keyboard is on
};

const FIELDS = {
  fault: (row, word) => row.fault.includes(word),
  seed: (row, word) => row.runs.some(([name]) => name === word),
  is: (row, word) => row.state.startsWith(word),
  nightly: (row, word) => row.nightly.includes(word),
};

/** Whether a row matches one word of the filter, such as "partition" or "is:new". */
function matchesWord(row, word) {
  const [field, value] = word.split(/:(.*)/);
  if (value !== undefined && FIELDS[field]) return FIELDS[field](row, value);
  return `${row.where} ${row.fault} ${row.text} ${row.state}`.toLowerCase().includes(word);
}

function filterRows() {
  const wanted = view.text.toLowerCase().split(/\s+/).filter(Boolean);
  return rows.filter((row) => {
    if (view.state && row.state !== view.state) return false;
    if (view.fault && (row.where !== view.where || row.fault !== view.fault)) return false;
    return wanted.every((word) => matchesWord(row, word));
  });
}

function make(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

function makeRunLink([name, sign, link]) {
  if (!link) return make("span", {}, sign + name);
  return make("a", { href: link, className: sign ? "failed" : "" }, sign + name);
}

/** Links to the first runs of a row. The others are folded away. */
function makeRunLinks(runs) {
  const makeLinks = (some) => some.flatMap((run) => [makeRunLink(run), " "]);
  const links = makeLinks(runs.slice(0, ROW_RUNS));
  const rest = runs.slice(ROW_RUNS);
  if (rest.length) links.push(make("details", {}, make("summary", {}, `${rest.length} more`), ...makeLinks(rest)));
  return links;
}

function makeTableRow(row, place) {
  const outage = row.out === null ? "" : `${row.out.toFixed(2)} s`;
  const cells = [
    make("td", {}, make("span", { className: `tag ${row.state}` }, words[row.state])),
    make("td", {}, row.text),
    make("td", {}, row.where),
    make("td", {}, row.fault),
    make("td", { className: "seeds" }, ...makeRunLinks(row.runs)),
    make("td", { className: "num" }, outage),
    make("td", { className: "num" }, days[row.nightly]),
  ];
  return make("tr", { className: place === view.at ? "at" : "" }, ...cells);
}

function draw() {
  const matches = filterRows();
  byId("rows").replaceChildren(...matches.slice(0, view.shown).map(makeTableRow));
  byId("more").hidden = matches.length <= view.shown;

  const runCount = matches.reduce((sum, row) => sum + row.runs.length, 0);
  const noun = matches.length === 1 ? "row" : "rows";
  let summary = `${runCount.toLocaleString("en")} runs in ${matches.length.toLocaleString("en")} ${noun}`;
  if (view.fault) summary += `: ${view.where}, ${view.fault}`;
  byId("said").textContent = summary;

  for (const chip of document.querySelectorAll(".chip")) {
    chip.setAttribute("aria-pressed", chip.dataset.state === view.state);
  }
  for (const cell of document.querySelectorAll(".cell")) {
    cell.setAttribute("aria-pressed", cell.dataset.fault === view.fault && cell.dataset.where === view.where);
  }
  const address = new URLSearchParams();
  for (const name of FILTERS) {
    if (view[name]) address.set(name, view[name]);
  }
  history.replaceState(null, "", `#${address}`);
}

function changeFilters(changes) {
  Object.assign(view, { shown: PAGE_ROWS, at: -1 }, changes);
  draw();
}

/** Quotes a word for a POSIX shell, as Python's shlex.quote does. */
function quoteForShell(text) {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  return "'" + text.replaceAll("'", `'"'"'`) + "'";
}

function copyCommand(button, command) {
  button.dataset.copy = command;
  copy(button);
  delete button.dataset.copy;
}

/** Copies the command that marks a finding as known. */
function copyMarkCommand(id, reason, link) {
  let command = `splitbrain runs known ${id} ${quoteForShell(reason)}`;
  if (link) command += ` --link ${quoteForShell(link)}`;
  copyCommand(byId("mark"), `${command} --store ${quoteForShell(store)}`);
}

function moveCursor(step) {
  const tableRows = [...byId("rows").rows];
  view.at = Math.max(0, Math.min(tableRows.length - 1, view.at + step));
  tableRows.forEach((row, place) => row.classList.toggle("at", place === view.at));
  tableRows[view.at]?.scrollIntoView({ block: "nearest" });
}

/** Warns if nightlies are missing. This is done here, because the page may be read long after it was written. */
function warnIfStale() {
  const note = byId("stale");
  const ageDays = Math.floor((Date.now() - Date.parse(note.dataset.newest)) / DAY_MS);
  const missing = ageDays === 2 ? "a nightly is" : `${ageDays - 1} nightlies are`;
  note.hidden = !(ageDays > 1); // also if there is no nightly, and the age is NaN
  note.textContent = `The newest nightly is ${ageDays} days old: ${missing} missing.`;
}

function wireFilters() {
  for (const [name, value] of new URLSearchParams(location.hash.slice(1))) {
    if (FILTERS.includes(name)) view[name] = value;
  }
  byId("filter").value = view.text;
  byId("filter").addEventListener("input", () => changeFilters({ text: byId("filter").value }));
  for (const chip of document.querySelectorAll(".chip")) {
    chip.addEventListener("click", () => changeFilters({ state: chip.dataset.state }));
  }
  for (const cell of document.querySelectorAll(".cell")) {
    cell.addEventListener("click", () => {
      if (cell.getAttribute("aria-pressed") === "true") changeFilters({ where: "", fault: "" });
      else changeFilters({ where: cell.dataset.where, fault: cell.dataset.fault });
    });
  }
}

function wireButtons() {
  byId("more").addEventListener("click", () => {
    view.shown += PAGE_ROWS;
    draw();
  });

  let findingId = "";
  for (const button of document.querySelectorAll(".mark")) {
    button.addEventListener("click", () => {
      findingId = button.dataset.id;
      byId("marking").showModal();
    });
  }
  byId("mark").addEventListener("click", (event) => {
    if (!byId("reason").reportValidity()) return;
    event.preventDefault(); // the dialog stays open, so that the button can say that it copied
    copyMarkCommand(findingId, byId("reason").value, byId("link").value);
  });
}

function onKey(event) {
  if (event.key === "Escape") byId("filter").blur();
  if (isTyping(event)) return;
  const row = byId("rows").rows[view.at];
  if (event.key === "/") {
    event.preventDefault();
    byId("filter").focus();
  } else if (event.key === "j") {
    moveCursor(1);
  } else if (event.key === "k") {
    moveCursor(-1);
  } else if (event.key === "Enter" && event.target === document.body) {
    const link = row?.querySelector(".failed") ?? row?.querySelector("a");
    link?.click();
  }
}

if (byId("rows")) {
  warnIfStale();
  wireFilters();
  wireButtons();
  addEventListener("keydown", onKey);
  draw();
}
