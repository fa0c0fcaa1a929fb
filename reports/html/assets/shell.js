// What all pages about several runs share: the theme, and the buttons that copy.

const byId = (id) => document.getElementById(id);
const THEMES = ["auto", "light", "dark"];

function setTheme(name) {
  document.documentElement.dataset.theme = name;
  byId("theme").textContent = `Theme: ${name}`;
  try {
    localStorage.setItem("splitbrain-theme", name);
  } catch {
    /* without storage, the theme lasts for this page only */
  }
}

function nextTheme() {
  const current = THEMES.indexOf(document.documentElement.dataset.theme);
  setTheme(THEMES[(current + 1) % THEMES.length]);
}

async function copy(button) {
  const before = [...button.childNodes];
  try {
    await navigator.clipboard.writeText(button.dataset.copy);
    button.textContent = "copied";
  } catch {
    button.textContent = "the browser refused";
  }
  setTimeout(() => button.replaceChildren(...before), 1200);
}

/** Whether a key is meant for a field or for the browser. */
function isTyping(event) {
  return event.target.closest("input, select, textarea, dialog") || event.ctrlKey || event.metaKey || event.altKey;
}

let remembered = "auto";
try {
  remembered = localStorage.getItem("splitbrain-theme");
} catch {
  /* as above */
}
setTheme(THEMES.includes(remembered) ? remembered : "auto");
byId("theme").addEventListener("click", nextTheme);
addEventListener("keydown", (event) => {
  if (!isTyping(event) && event.key === "t") nextTheme();
});
addEventListener("click", (event) => {
  const button = event.target.closest("[data-copy]");
  if (button) copy(button);
});
