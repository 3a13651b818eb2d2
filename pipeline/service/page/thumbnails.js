// The thumbnails in the table of videos. Each is loaded when it comes into view.
import { h, locate } from "./dom.js";

// loading="lazy" would fetch all rows within thousands of pixels
const observer = new IntersectionObserver((entries) => {
  for (const { target } of entries.filter((entry) => entry.isIntersecting)) {
    observer.unobserve(target);
    target.src = locate(target.dataset.src);
  }
});

// Return a function that gives the thumbnail of a video: the same element whenever the table is drawn.
export const createThumbnails = (dataset, version, onopen) => {
  const buttons = new Map();
  observer.disconnect();
  return ({ video }) => {
    if (!buttons.has(video)) {
      const image = h("img", { alt: "", "data-src": `/api/data/${encodeURIComponent(dataset)}/thumbnail?${new URLSearchParams({ video, v: version })}` });
      const onclick = (event) => {
        event.stopPropagation(); // the row has a click of its own
        onopen(video);
      };
      observer.observe(image);
      buttons.set(video, h("button", { type: "button", class: "thumbnail", "aria-label": `enlarge ${video}`, onclick }, image));
    }
    return buttons.get(video);
  };
};
