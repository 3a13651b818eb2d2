// The viewer: a video's frames beside their flow, masks and saliency maps.
import { ask, at, count, createButton, createFault, h } from "./dom.js";
import { emit } from "./state.js";

const PANES = { img: "frame", flow: "flow", gt: "mask" };
const FRAME_MS = 80; // of playback, unless the images take longer to load
let latestRequest = 0;
let opened = {}; // the dataset, and the promise of its videos and their <select>
let shown = {}; // dataset, video, frame, and the function that draws it again
let isOverlaid = false;
let listNotes = () => [];

const getUrl = (dataset) => `/api/data/${encodeURIComponent(dataset)}`;

const createPanes = ({ name, frames, maps, size }) => {
  const linkOverlay = (frame) => `${getUrl(shown.dataset)}/overlay?${new URLSearchParams({ video: name, frame: frame.name })}`;
  const findUrl = (key, frame) => (key === "img" && isOverlaid && frame.gt ? linkOverlay(frame) : frame[key]);
  return [
    ...Object.entries(PANES).map(([key, title]) => ({ title, getFrame: (index) => findUrl(key, frames[index]) })),
    ...maps.map((map) => ({ title: `saliency map of ${map.run}`, getFrame: (index) => map.files[index] })),
  ].filter(({ getFrame }) => frames.some((_, index) => getFrame(index))).map(({ title, getFrame }) => {
    const image = h("img", { alt: title });
    if (size) image.style.aspectRatio = `${size[1]} / ${size[0]}`; // a store may have stretched it
    return { getFrame, image, figure: h("figure", {}, image, h("figcaption", {}, title)) };
  });
};

const drawVideo = (select, video) => {
  const { frames } = video;
  const panes = createPanes(video);
  const slider = h("input", { type: "range", min: 0, max: frames.length - 1, "aria-label": "frame" });
  const position = h("output", { class: "note" });
  const notes = h("span", { class: "notes" });
  panes[0].figure.append(notes);
  const showFrame = (index) => {
    shown.frame = slider.value = Math.max(0, Math.min(frames.length - 1, index));
    position.textContent = slider.ariaValueText = `frame ${frames[shown.frame].name}, ${shown.frame + 1} of ${frames.length}`;
    for (const { getFrame, image, figure } of panes) {
      const url = getFrame(shown.frame);
      figure.classList.toggle("none", !url);
      if (!url) image.removeAttribute("src");
      else if (url !== image.getAttribute("src")) image.src = url;
    }
    // all still images are one video without a name here, and a video each in the statistics
    const place = { dataset: shown.dataset, video: video.name || frames[shown.frame].name };
    notes.replaceChildren(...listNotes(place, video.name ? shown.frame : 0).map((note) => h("span", {}, note)));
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
  const onkeydown = (event) => {
    const moves = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10, Home: -frames.length, End: frames.length };
    if (!(event.key in moves) || event.target.tagName === "SELECT") return;
    event.preventDefault();
    showFrame(shown.frame + moves[event.key]);
  };
  slider.addEventListener("input", () => showFrame(Number(slider.value)));
  shown.redraw = () => showFrame(shown.frame);
  const onchange = ({ target }) => {
    isOverlaid = target.checked;
    shown.redraw();
  };
  const overlay = h("label", {}, h("input", { type: "checkbox", checked: isOverlaid, onchange }), "Mask over frame");
  const hadFocus = document.activeElement === select;
  select.value = video.name;
  at("viewer").replaceChildren(
    h("div", { class: "card", onkeydown, tabindex: "0", role: "region", "aria-label": "viewer: arrow keys change the frame" },
      h("div", { class: "panes" }, panes.map(({ figure }) => figure)),
      h("div", { class: "controls" }, video.name !== "" && select, playButton, slider, position, frames.some((frame) => frame.gt) && overlay)));
  if (hadFocus) select.focus();
  shown.redraw();
};

// Show a video of the open dataset, else its first; `frame` is a position or a name.
export const showVideo = async (wanted, frame = 0) => {
  const request = ++latestRequest;
  const { dataset, listing } = opened;
  try {
    const { videos, select } = await listing;
    const { name } = videos.find((video) => video.name === wanted) ?? videos[0];
    const video = await ask(`${getUrl(dataset)}/frames?video=${encodeURIComponent(name)}`);
    if (request !== latestRequest) return; // another one was chosen meanwhile
    const target = !name && wanted ? wanted : frame;
    shown = { dataset, video: name, frame: Number.isInteger(target) ? target : video.frames.findIndex((each) => each.name === target) };
    drawVideo(select, video);
  } catch (fault) {
    if (request === latestRequest) at("viewer").replaceChildren(createFault(fault.message));
  }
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
  at("viewer").replaceChildren();
};

// `list({dataset, video}, frame)` returns the words to show on a frame, such as "held out".
export const setFrameNotes = (list) => {
  listNotes = list;
  shown.redraw?.();
};
