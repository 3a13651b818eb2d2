// The viewer: a video's frames beside their flow, masks and saliency maps.
// A click moves it into the close-up, a dialog in which one of these fills the window.
import { ask, at, count, createButton, createFault, h, locate } from "./dom.js";
import { emit } from "./state.js";

const PANES = { img: "frame", flow: "flow", gt: "mask", objects: "objects" };
const FRAME_MS = 80; // of playback, unless the images take longer to load
const FRAME_KEYS = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10, Home: -Infinity, End: Infinity };
const VIDEO_KEYS = { ArrowUp: -1, ArrowDown: 1 };
let latestRequest = 0;
let opened = {}; // the dataset, and the promise of its videos and their <select>
let shown = {}; // dataset, video, frame, and the functions that control it
let wantedVideo = null; // the one that is shown or being loaded, by its name in the table
let overlayChoice = null; // until the user chooses, only the close-up has the mask over the frame
let largePane = PANES.img;
let listTableOrder = () => undefined;
let listNotes = () => [];

const getUrl = (dataset) => `/api/data/${encodeURIComponent(dataset)}`;
const isEnlarged = () => at("closeup").open;
const isOverlaid = () => overlayChoice ?? isEnlarged();
const getHost = () => at(isEnlarged() ? "closeup-viewer" : "viewer");

const enlargePane = (title) => {
  largePane = title;
  if (!isEnlarged()) {
    at("viewer").style.minHeight = `${at("viewer").offsetHeight}px`; // the page behind it stays in place
    at("closeup-viewer").append(...at("viewer").children);
    at("closeup").showModal();
  }
  getHost().firstChild?.focus();
  shown.redraw?.();
};

const createPane = (title, size) => {
  const image = h("img", { alt: title, draggable: "false" });
  if (size) image.style.aspectRatio = `${size[1]} / ${size[0]}`; // a store may have stretched it
  const fitImage = (height, width) => image.style.setProperty("--ratio", width / height);
  if (size) fitImage(...size);
  else image.addEventListener("load", () => fitImage(image.naturalHeight, image.naturalWidth));
  // a zoomed image follows the pointer
  const onpointermove = ({ clientX, clientY }) => {
    const { left, top } = figure.getBoundingClientRect();
    const limit = (position, most) => `${Math.max(0, Math.min(most, position))}px`;
    image.style.transformOrigin = `${limit(clientX - left - image.offsetLeft, image.width)} ${limit(clientY - top - image.offsetTop, image.height)}`;
  };
  const onclick = (event) => {
    if (!figure.classList.contains("large")) return enlargePane(title);
    if (event.detail) onpointermove(event); // a key has no position
    figure.classList.toggle("zoomed");
    getHost().firstChild.focus();
  };
  const button = h("button", { type: "button", "aria-label": `enlarge the ${title}`, onclick, onpointermove }, image);
  const figure = h("figure", {}, button, h("figcaption", {}, title));
  return { title, image, figure };
};

const createPanes = ({ name, frames, maps, size }) => {
  const linkOverlay = (frame) => `${getUrl(shown.dataset)}/overlay?${new URLSearchParams({ video: name, frame: frame.name })}`;
  const findUrl = (key, frame) => (key === "img" && isOverlaid() && frame.gt ? linkOverlay(frame) : frame[key]);
  return [
    ...Object.entries(PANES).map(([key, title]) => ({ title, getFrame: (index) => findUrl(key, frames[index]) })),
    ...maps.map((map) => ({ title: `saliency map of ${map.run}`, getFrame: (index) => map.files[index] })),
  ].filter(({ getFrame }) => frames.some((_, index) => getFrame(index))).map(({ title, getFrame }) => ({ getFrame, ...createPane(title, size) }));
};

const drawVideo = (select, video) => {
  const { frames } = video;
  const panes = createPanes(video);
  const slider = h("input", { type: "range", min: 0, max: frames.length - 1, "aria-label": "frame" });
  const position = h("output", { class: "note" });
  const notes = h("span", { class: "notes" });
  const toggleOverlay = () => {
    overlayChoice = !isOverlaid();
    shown.redraw();
  };
  const checkbox = h("input", { type: "checkbox", onchange: toggleOverlay });
  const hasMasks = frames.some((frame) => frame.gt);
  const showFrame = (index) => {
    shown.frame = slider.value = Math.max(0, Math.min(frames.length - 1, index));
    position.textContent = slider.ariaValueText = `frame ${frames[shown.frame].name}, ${shown.frame + 1} of ${frames.length}`;
    checkbox.checked = isOverlaid();
    const main = (isEnlarged() && panes.find(({ title }) => title === largePane)) || panes[0];
    main.figure.append(notes);
    for (const { getFrame, image, figure } of panes) {
      const url = locate(getFrame(shown.frame));
      figure.classList.toggle("none", !url);
      if (!figure.classList.toggle("large", isEnlarged() && figure === main.figure)) figure.classList.remove("zoomed");
      if (!url) image.removeAttribute("src");
      else if (url !== image.getAttribute("src")) image.src = url;
    }
    // all still images are one video without a name here, and a video each in the statistics
    const place = { dataset: shown.dataset, video: video.name || frames[shown.frame].name };
    const words = [...listNotes(place, video.name ? shown.frame : 0), ...(hasMasks && !frames[shown.frame].gt ? ["no mask"] : [])];
    notes.replaceChildren(...words.map((note) => h("span", {}, note)));
    at("closeup-title").textContent = place.video;
    if (!video.name) wantedVideo = place.video;
    emit("video", place.video);
  };
  let playback = null;
  const togglePlayback = async () => {
    const mine = (playback = playback ? null : {});
    playButton.textContent = mine ? "Pause" : "Play";
    while (mine && mine === playback) {
      if (!playButton.checkVisibility()) return togglePlayback();
      showFrame((shown.frame + 1) % frames.length);
      await Promise.allSettled([new Promise((wake) => setTimeout(wake, FRAME_MS)), ...panes.map(({ image }) => image.decode())]);
    }
  };
  const playButton = createButton("Play", "play", togglePlayback, { class: "play" });
  const createStep = (sign, word, step) => createButton(sign, word, () => showFrame(shown.frame + step), { class: "step", "aria-label": `${word} frame` });
  slider.addEventListener("input", () => showFrame(Number(slider.value)));
  Object.assign(shown, { showFrame, togglePlayback, toggleOverlay, redraw: () => showFrame(shown.frame) });
  const hadFocus = document.activeElement === select;
  select.value = video.name;
  const grid = h("div", { class: "panes" }, panes.map(({ figure }) => figure));
  grid.style.setProperty("--others", Math.max(1, panes.length - 1));
  const card = h("div", { class: "card", tabindex: "0", role: "region", "aria-label": "viewer: arrow keys change the frame" }, grid,
    h("div", { class: "controls" }, video.name !== "" && select, createStep("‹", "previous", -1), playButton, createStep("›", "next", 1),
      slider, position, hasMasks && h("label", {}, checkbox, "Mask over frame")));
  getHost().replaceChildren(card);
  if (hadFocus) select.focus();
  else if (isEnlarged()) card.focus();
  shown.redraw();
};

// Show the video that is `step` rows further in the table; without a table, in the dataset.
const stepVideo = async (step) => {
  const names = listTableOrder() ?? (await opened.listing).videos.map(({ name }) => name);
  const next = names[names.indexOf(wantedVideo) + step];
  if (next) await showVideo(next, null);
};

const findAction = ({ key, target }) => {
  if (key in FRAME_KEYS) return () => shown.showFrame(shown.frame + FRAME_KEYS[key]);
  if (key.toLowerCase() === "m") return shown.toggleOverlay;
  if (!isEnlarged()) return null; // the other keys scroll the page
  if (key in VIDEO_KEYS) return () => stepVideo(VIDEO_KEYS[key]);
  return key === " " && !target.matches("button, [type=checkbox]") ? shown.togglePlayback : null;
};

const handleKey = (event) => {
  const isForList = event.target.tagName === "SELECT" && !["ArrowLeft", "ArrowRight"].includes(event.key);
  const isTaken = event.altKey || event.ctrlKey || event.metaKey || isForList;
  const action = shown.redraw && !isTaken && findAction(event);
  if (!action) return;
  event.preventDefault();
  action();
};

// Show a video of the open dataset, else its first; `frame` is a position, a name, or null for the first with a mask.
export const showVideo = async (wanted, frame = 0) => {
  const request = ++latestRequest;
  const { dataset, listing } = opened;
  wantedVideo = wanted;
  try {
    const { videos, select } = await listing;
    const { name } = videos.find((video) => video.name === wanted) ?? videos[0];
    const video = await ask(`${getUrl(dataset)}/frames?video=${encodeURIComponent(name)}`);
    if (request !== latestRequest) return; // another one was chosen meanwhile
    const target = !name && wanted ? wanted : frame;
    const isTarget = (each) => (target === null ? each.gt : each.name === target);
    wantedVideo = name;
    shown = { dataset, video: name, frame: Number.isInteger(target) ? target : video.frames.findIndex(isTarget) };
    drawVideo(select, video);
  } catch (fault) {
    if (request === latestRequest) getHost().replaceChildren(createFault(fault.message));
  }
};

export const enlargeVideo = async (video) => {
  await showVideo(video, null);
  enlargePane(PANES.img);
};

// The list of videos is loaded once, as it may have thousands of entries.
const loadListing = async (dataset) => {
  const { videos } = await ask(getUrl(dataset));
  const select = h("select", { "aria-label": "Video", onchange: () => showVideo(select.value) });
  for (const { name, frames } of videos) select.append(h("option", { value: name }, `${name} (${count(frames)})`));
  return { videos, select };
};

// Show a dataset as it is now: at the frame that was shown last, else at its first.
export const openViewer = (dataset) => {
  opened = { dataset, listing: loadListing(dataset) };
  return dataset === shown.dataset ? showVideo(shown.video, shown.frame) : showVideo(null);
};

export const clearViewer = () => {
  latestRequest++;
  shown = {};
  getHost().replaceChildren();
  at("closeup").close();
};

// `list({dataset, video}, frame)` returns the words to show on a frame, such as "held out".
export const setFrameNotes = (list) => {
  listNotes = list;
  shown.redraw?.();
};

// `listVideos()` returns the names in the order of the table, if there is one.
export const startViewer = (listVideos) => {
  listTableOrder = listVideos;
  at("viewer").addEventListener("keydown", handleKey);
  addEventListener("keydown", (event) => isEnlarged() && handleKey(event)); // wherever the focus is
  addEventListener("hashchange", () => at("closeup").close());
  at("closeup").addEventListener("close", () => {
    if (isEnlarged()) return; // it was opened again before this event came
    const [card] = at("closeup-viewer").children;
    at("closeup-viewer").replaceChildren();
    if (card && !at("viewer").firstChild) at("viewer").append(card);
    at("viewer").style.minHeight = "";
    if (!at("main").contains(document.activeElement)) card?.focus({ preventScroll: true });
    shown.redraw?.();
  });
};
