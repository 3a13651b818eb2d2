// The viewer: a video's frames beside their flow, masks and saliency maps.
import { ask, at, count, createButton, createFault, h } from "./dom.js";

const PANES = { img: "frame", flow: "flow", gt: "mask" };
const FRAME_MS = 80; // of playback, unless the images take longer to load
let latestRequest = 0;
let shown = {}; // dataset, video and frame

const createPanes = ({ frames, maps, size }) => [
  ...Object.entries(PANES).map(([key, title]) => ({ title, urls: frames.map((frame) => frame[key]) })),
  ...maps.map((map) => ({ title: `saliency map of ${map.run}`, urls: map.files })),
].filter(({ urls }) => urls.some(Boolean)).map(({ title, urls }) => {
  const image = h("img", { alt: title });
  if (size) image.style.aspectRatio = `${size[1]} / ${size[0]}`; // a store may have stretched it
  return { urls, image, figure: h("figure", {}, image, h("figcaption", {}, title)) };
});

const drawVideo = (videos, video) => {
  const { frames } = video;
  const panes = createPanes(video);
  const slider = h("input", { type: "range", min: 0, max: frames.length - 1, "aria-label": "frame" });
  const position = h("output", { class: "note" });
  const showFrame = (index) => {
    shown.frame = slider.value = Math.max(0, Math.min(frames.length - 1, index));
    position.textContent = slider.ariaValueText = `frame ${frames[shown.frame].name}, ${shown.frame + 1} of ${frames.length}`;
    for (const { urls, image, figure } of panes) {
      figure.classList.toggle("none", !urls[shown.frame]);
      if (urls[shown.frame]) image.src = urls[shown.frame];
      else image.removeAttribute("src");
    }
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
  const select = h("select", { "aria-label": "Video", onchange: () => showVideo(shown.dataset, select.value) },
    videos.map((each) => h("option", { value: each.name, selected: each.name === video.name }, `${each.name} (${count(each.frames)})`)));
  const hadFocus = document.activeElement?.matches("#viewer select");
  at("viewer").replaceChildren(
    h("div", { class: "card", onkeydown, tabindex: "0", role: "region", "aria-label": "viewer: arrow keys change the frame" },
      h("div", { class: "panes" }, panes.map(({ figure }) => figure)),
      h("div", { class: "controls" }, video.name !== "" && select, playButton, slider, position)));
  if (hadFocus) select.focus();
  showFrame(shown.frame);
};

// Show a video of a dataset: the named one, else the one shown last, else the first.
export const showVideo = async (dataset, wanted = dataset === shown.dataset ? shown.video : null) => {
  const request = ++latestRequest;
  const url = `/api/data/${encodeURIComponent(dataset)}`;
  try {
    const { videos } = await ask(url);
    const { name } = videos.find((video) => video.name === wanted) ?? videos[0];
    const video = await ask(`${url}/frames?video=${encodeURIComponent(name)}`);
    if (request !== latestRequest) return; // another one was chosen meanwhile
    shown = { dataset, video: name, frame: dataset === shown.dataset && name === shown.video ? shown.frame : 0 };
    drawVideo(videos, video);
  } catch (fault) {
    if (request === latestRequest) at("viewer").replaceChildren(createFault(fault.message));
  }
};

export const clearViewer = () => {
  latestRequest++;
  at("viewer").replaceChildren();
};
