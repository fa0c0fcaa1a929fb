// Starts the page: first the theme, the copy buttons and the counterexample, and then the timeline, if there is one.

const THEMES = ["auto", "light", "dark"];
let timeline = null;

function recall(name) {
  try {
    return localStorage.getItem(`splitbrain-${name}`);
  } catch {
    return null;
  }
}

function remember(name, value) {
  try {
    localStorage.setItem(`splitbrain-${name}`, value);
  } catch {
    /* without storage, the setting lasts for this page only */
  }
}

function setTheme(name) {
  document.documentElement.dataset.theme = name;
  byId("theme").textContent = `Theme: ${name}`;
  if (!timeline) return;
  timeline.palette = readPalette();
  timeline.actions.draw();
}

function nextTheme() {
  const next = THEMES[(THEMES.indexOf(document.documentElement.dataset.theme) + 1) % THEMES.length];
  remember("theme", next);
  setTheme(next);
}

async function copy(button, text) {
  const before = [...button.childNodes];
  try {
    await navigator.clipboard.writeText(text);
    button.textContent = "copied";
  } catch {
    button.textContent = "the browser refused";
  }
  setTimeout(() => button.replaceChildren(...before), 1200);
}

const copyAddress = () => copy(byId("copy-link"), location.href);

setTheme(THEMES.includes(recall("theme")) ? recall("theme") : "auto");
byId("theme").addEventListener("click", nextTheme);
byId("copy-link").addEventListener("click", copyAddress);
for (const button of document.querySelectorAll("[data-copy]"))
  button.addEventListener("click", () => copy(button, button.dataset.copy));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () =>
  setTheme(document.documentElement.dataset.theme),
);

// When the reader points at a step of the counterexample or at its number in the picture, both light up.
for (const part of document.querySelectorAll(".counterexample [data-n]")) {
  const same = document.querySelectorAll(`.counterexample [data-n="${part.dataset.n}"]`);
  part.addEventListener("pointerenter", () => same.forEach((element) => element.classList.add("on")));
  part.addEventListener("pointerleave", () => same.forEach((element) => element.classList.remove("on")));
}

// Print with the light theme, whatever the screen shows.
let screenTheme = "auto";
addEventListener("beforeprint", () => {
  screenTheme = document.documentElement.dataset.theme;
  setTheme("light");
  if (timeline) paint(timeline);
});
addEventListener("afterprint", () => setTheme(screenTheme));

function showFirstPicture(model) {
  timeline = startTimeline(model);
  wirePointer(timeline); // the mouse moves and zooms it from the first picture on
  requestAnimationFrame(() => {
    document.documentElement.dataset.first = Math.round(performance.now()); // the benchmark reads this
  });
}

/** Enables everything else, once all columns are unpacked. */
function finishTimeline() {
  timeline.ready = true;
  byId("messages").hidden = !timeline.model["message.sent"].length;
  wireControls(timeline);
  readHash(timeline);
  timeline.actions.draw();
  document.documentElement.dataset.ready = Math.round(performance.now()); // tests wait for this
  // Finer histograms take a while for a long history, so they come last.
  setTimeout(() => {
    updateWholeHistograms(timeline);
    timeline.actions.draw();
  }, 300);
}

function showFailure(error) {
  byId("unable").textContent =
    `The timeline cannot be drawn here: ${error.message}. It needs a browser from 2023 or later.` +
    " The rest of the report is complete.";
  byId("unable").hidden = false;
  byId("no-script").hidden = true;
}

if (byId("columns")) loadModel(showFirstPicture).then(finishTimeline).catch(showFailure);
