// The web page of the service. It only loads data from its own origin and inserts it as text.
import { ask, at } from "./page_dom.js";
import { refresh } from "./page_data.js";
import { startForms } from "./page_forms.js";
import { added, startJobs } from "./page_jobs.js";
import { removePrediction, showPrediction, startPredictions } from "./page_predict.js";

const THEMES = ["system", "light", "dark"];
const button = at("theme");
const setTheme = (theme) => {
  if (theme === "system") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = theme;
  button.textContent = `Theme: ${theme}`;
  button.dataset.now = theme;
};
const storedTheme = () => {
  const stored = localStorage.getItem("vsodpipe-theme");
  setTheme(THEMES.includes(stored) ? stored : "system");
};
storedTheme();
addEventListener("storage", storedTheme); // changed on another page
button.hidden = false;
button.addEventListener("click", () => {
  setTheme(THEMES[(THEMES.indexOf(button.dataset.now) + 1) % THEMES.length]);
  localStorage.setItem("vsodpipe-theme", button.dataset.now);
});

const enter = async (event) => {
  event.preventDefault();
  const fault = at("login").querySelector(".fault");
  fault.textContent = "";
  try {
    await ask("/login", { method: "POST", json: { token: at("token").value } });
    at("token").value = "";
    await start();
  } catch (problem) {
    fault.textContent = problem.message;
  }
};

const start = async () => {
  const { ok } = await ask("/api/me");
  at("login").hidden = ok;
  if (!ok) return at("token").focus();
  startPredictions(added); // also shows the page, or the one result of a link
  await startForms(added);
  await Promise.all([startJobs(() => later(), showPrediction, removePrediction), refresh()]);
};

// Many jobs may end at once, so wait a little and refresh only once.
let due = 0;
const later = () => {
  clearTimeout(due);
  due = setTimeout(() => refresh().catch(complain), 2100);
};
const complain = (fault) => (at("state").textContent = fault.message);

at("login").addEventListener("submit", enter);
start().catch(complain);
