// The web page of the service. It only loads data from its own origin and inserts it as text.
import { startCommandForm } from "./command_form.js";
import { ask, at } from "./dom.js";
import { chooseArchive, startImport } from "./import_form.js";
import { drawJobs, startJobs } from "./jobs.js";
import { drawPipeline, startPipeline } from "./pipeline.js";
import { predictVideos, startPredictions } from "./predict.js";
import { openSession } from "./session.js";
import { complain, followChanges, isOpen, listJobs, loadChanges, on, readAddress, state } from "./state.js";
import { addSources } from "./step_videos.js";
import { readDroppedFiles } from "./upload.js";

const THEMES = ["system", "light", "dark"];
const VIEWS = ["pipeline", "predict", "result", "jobs"];

const startTheme = () => {
  const button = at("theme");
  const readTheme = () => THEMES.find((theme) => theme === localStorage.getItem("vsodpipe-theme")) ?? "system";
  const applyTheme = () => {
    document.documentElement.dataset.theme = readTheme();
    button.textContent = `Theme: ${readTheme()}`;
  };
  button.addEventListener("click", () => {
    localStorage.setItem("vsodpipe-theme", THEMES[(THEMES.indexOf(readTheme()) + 1) % THEMES.length]);
    applyTheme();
  });
  addEventListener("storage", applyTheme); // changed on another page
  applyTheme();
  button.hidden = false;
};

// Show the one view that the address asks for.
const drawPage = () => {
  const address = readAddress();
  for (const view of VIEWS) at(`view-${view}`).hidden = view !== address.view;
  for (const link of at("views").querySelectorAll("[data-view]")) {
    const isCurrent = link.dataset.view === address.view;
    link.ariaCurrent = isCurrent ? "page" : null;
    if (isCurrent && address.view === "pipeline") link.hash = location.hash || "#pipeline"; // the way back
  }
  const open = listJobs().filter(isOpen).length;
  Object.assign(at("open-count"), { hidden: !open, textContent: open });
  if (address.view === "pipeline") drawPipeline(address);
  if (address.view === "jobs") drawJobs();
};

// Files may be dropped anywhere: one that misses the field would otherwise replace the page.
const acceptDrops = () => {
  const highlight = (isOver) => (event) => {
    event.preventDefault();
    document.body.classList.toggle("dragging", isOver);
  };
  for (const kind of ["dragenter", "dragover"]) addEventListener(kind, highlight(true));
  addEventListener("dragleave", highlight(false));
  addEventListener("drop", async (event) => {
    highlight(false)(event);
    const files = await readDroppedFiles(event.dataTransfer);
    if (!files.length) return;
    if (["predict", "result"].includes(readAddress().view)) predictVideos(files.map(({ file }) => file));
    else if (readAddress().view === "jobs") chooseArchive(files);
    else addSources(files);
  });
};

const start = async () => {
  if (!await openSession()) return;
  [state.kinds, state.machine] = await Promise.all([ask("/api/kinds"), ask("/api/machine")]);
  startCommandForm();
  startJobs();
  startImport();
  startPipeline();
  startPredictions();
  await loadChanges();
  on("change", drawPage);
  addEventListener("hashchange", drawPage);
  at("views").hidden = false;
  drawPage();
  acceptDrops();
  followChanges();
};

at("skip").addEventListener("click", () => at("main").focus());
startTheme();
start().catch(complain);
