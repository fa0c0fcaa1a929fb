// The index: filters, the table of runs, choosing two of them, and marking findings as known.

const PAGE_ROWS = 30, ROW_RUNS = 6;
const { store, token } = byId("data").dataset;
const { rows, days, words } = JSON.parse(byId("data").textContent);
const view = { text: "", state: "", where: "", fault: "", shown: PAGE_ROWS, at: -1, chosen: [] };

const FIELDS = {
  fault: (row, word) => row.fault.includes(word),
  seed: (row, word) => row.runs.some(([name]) => name === word),
  is: (row, word) => row.state.startsWith(word),
  night: (row, word) => row.night.includes(word),
};

function fits(row, word) {
  const [field, value] = word.split(/:(.*)/);
  if (value !== undefined && FIELDS[field]) return FIELDS[field](row, value);
  return `${row.where} ${row.fault} ${row.text} ${row.state}`.toLowerCase().includes(word);
}

function selected() {
  const asked = view.text.toLowerCase().split(/\s+/).filter(Boolean);
  return rows.filter((row) => (!view.state || row.state === view.state) && (!view.fault || (row.where === view.where && row.fault === view.fault)) && asked.every((word) => fits(row, word)));
}

function make(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

function runLink([name, sign, link]) {
  return link ? make("a", { href: link, className: sign ? "failed" : "" }, sign + name) : make("span", {}, sign + name);
}

/** The first runs of a row, and the others folded away. */
function runLinks(runs) {
  const links = (some) => some.flatMap((run) => [runLink(run), " "]), rest = runs.slice(ROW_RUNS);
  return [...links(runs.slice(0, ROW_RUNS)), rest.length ? make("details", {}, make("summary", {}, `${rest.length} more`), ...links(rest)) : ""];
}

function chooser(row) {
  const run = row.runs.find(([, sign, link]) => sign && link) ?? row.runs.find(([, , link]) => link);
  if (!run || !run[2].endsWith("/report.html")) return "";
  const path = run[2].replace(/\/report\.html$/, "");
  const box = make("input", { type: "checkbox", checked: view.chosen.includes(path), ariaLabel: `Choose ${row.where}, ${row.fault}, ${row.night}` });
  box.addEventListener("change", () => choose(path, box.checked));
  return box;
}

function tableRow(row, place) {
  const cells = [
    make("td", {}, chooser(row)), make("td", {}, make("span", { className: `tag ${row.state}` }, words[row.state])),
    make("td", {}, row.text), make("td", {}, row.where), make("td", {}, row.fault),
    make("td", { className: "seeds" }, ...runLinks(row.runs)),
    make("td", { className: "num" }, row.out === null ? "" : `${row.out.toFixed(2)} s`), make("td", { className: "num" }, days[row.night]),
  ];
  return make("tr", { className: place === view.at ? "at" : "" }, ...cells);
}

function draw() {
  const found = selected();
  byId("rows").replaceChildren(...found.slice(0, view.shown).map(tableRow));
  const runs = found.reduce((sum, row) => sum + row.runs.length, 0);
  byId("said").textContent = `${runs.toLocaleString("en")} runs in ${found.length.toLocaleString("en")} ${found.length === 1 ? "row" : "rows"}${view.fault ? `: ${view.where}, ${view.fault}` : ""}`;
  byId("more").hidden = found.length <= view.shown;
  for (const chip of document.querySelectorAll(".chip")) chip.setAttribute("aria-pressed", chip.dataset.state === view.state);
  for (const cell of document.querySelectorAll(".cell")) cell.setAttribute("aria-pressed", cell.dataset.fault === view.fault && cell.dataset.where === view.where);
  const address = new URLSearchParams(["text", "state", "where", "fault"].filter((name) => view[name]).map((name) => [name, view[name]]));
  history.replaceState(null, "", `#${address}`);
}

function change(changes) {
  Object.assign(view, { shown: PAGE_ROWS, at: -1 }, changes);
  draw();
}

function choose(path, isChosen) {
  view.chosen = view.chosen.filter((other) => other !== path).concat(isChosen ? [path] : []).slice(-2);
  byId("chosen").hidden = !view.chosen.length;
  byId("chosen").firstElementChild.textContent = view.chosen.length === 2 ? "2 runs chosen" : "1 chosen, choose one more";
  byId("compare").disabled = view.chosen.length < 2;
  draw();
}

const quoted = (text) => (/^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'"'"'`)}'`);

function copyCommand(button, command) {
  button.dataset.copy = command;
  copy(button);
  delete button.dataset.copy;
}

function compareChosen() {
  if (view.chosen.length < 2) return;
  const [a, b] = [...view.chosen].sort((one, other) => one.split("/").pop().localeCompare(other.split("/").pop()));
  if (token) location.href = `compare?${new URLSearchParams({ a, b })}`;
  else copyCommand(byId("compare"), `splitbrain runs compare ${quoted(`${store}/${decodeURIComponent(a)}`)} ${quoted(`${store}/${decodeURIComponent(b)}`)} --html compare.html`);
}

async function markKnown(id, reason, link) {
  if (!token) {
    copyCommand(byId("mark"), `splitbrain runs known ${id} ${quoted(reason)}${link ? ` --link ${quoted(link)}` : ""} --store ${quoted(store)}`);
    return;
  }
  const answer = await fetch("known", { method: "POST", headers: { "content-type": "application/json", "x-token": token }, body: JSON.stringify({ id, reason, link }) });
  if (answer.ok) location.reload();
  else byId("stale").replaceChildren(await answer.text()), (byId("stale").hidden = false);
}

function move(step) {
  view.at = Math.max(0, Math.min(byId("rows").rows.length - 1, view.at + step));
  [...byId("rows").rows].forEach((row, place) => row.classList.toggle("at", place === view.at));
  byId("rows").rows[view.at]?.scrollIntoView({ block: "nearest" });
}

// The page cannot know when it is read: say so if the newest night is not the reader's last.
function tellAge() {
  const note = byId("stale"), age = Math.floor((Date.now() - Date.parse(note.dataset.newest)) / 86_400_000);
  note.hidden = !(age > 1);
  note.textContent = `The newest night is ${age} days old: ${age === 2 ? "a night is" : `${age - 1} nights are`} missing.`;
}

if (byId("rows")) {
  tellAge();
  Object.assign(view, Object.fromEntries([...new URLSearchParams(location.hash.slice(1))].filter(([name]) => ["text", "state", "where", "fault"].includes(name))));
  byId("filter").value = view.text;
  byId("filter").addEventListener("input", () => change({ text: byId("filter").value }));
  byId("more").addEventListener("click", () => { view.shown += PAGE_ROWS; draw(); });
  byId("compare").addEventListener("click", compareChosen);
  byId("clear").addEventListener("click", () => { view.chosen = []; byId("chosen").hidden = true; draw(); });
  for (const chip of document.querySelectorAll(".chip")) chip.addEventListener("click", () => change({ state: chip.dataset.state }));
  for (const cell of document.querySelectorAll(".cell")) {
    cell.addEventListener("click", () => change(cell.getAttribute("aria-pressed") === "true" ? { where: "", fault: "" } : { where: cell.dataset.where, fault: cell.dataset.fault }));
  }
  let marked = "";
  for (const button of document.querySelectorAll(".mark")) button.addEventListener("click", () => { marked = button.dataset.id; byId("marking").showModal(); });
  byId("mark").addEventListener("click", (event) => {
    if (!byId("reason").reportValidity()) return;
    if (!token) event.preventDefault(); // stay, so that the button can say that it copied
    markKnown(marked, byId("reason").value, byId("link").value);
  });
  addEventListener("keydown", (event) => {
    if (event.key === "Escape") byId("filter").blur();
    if (isTyping(event)) return;
    const row = byId("rows").rows[view.at];
    if (event.key === "/") { event.preventDefault(); byId("filter").focus(); }
    else if (event.key === "j" || event.key === "k") move(event.key === "j" ? 1 : -1);
    else if (event.key === "x") row?.querySelector("input")?.click();
    else if (event.key === "c") compareChosen();
    else if (event.key === "Enter" && event.target === document.body) (row?.querySelector(".failed") ?? row?.querySelector("a"))?.click();
  });
  draw();
}
