// The Python that streams a dataset from another machine: the frames and the split of its chosen manifest.
import { counted, createCopyButton, h, SERVER } from "./dom.js";
import { findUnsavedExpression } from "./filter.js";
import { findManifests } from "./manifests.js";

const COMMON_SIZE = [384, 384]; // for frames that may differ in size, which a batch cannot

// What to stream: its `path`, `title` and `parts`, training data first; null if there is nothing.
const chooseSource = (dataset, manifest) => {
  const [store] = dataset.stores;
  const own = manifest?.splits.filter((split) => [split.origin, split.dataset].includes(dataset.name)) ?? [];
  const isWhole = own.length === 1 && own[0].frames === dataset.frames;
  if (!own.length || (isWhole && store?.frames === dataset.frames)) {
    return store ? { path: store.url, title: "the whole store", parts: [store], size: store.size ? null : COMMON_SIZE } : null;
  }
  const parts = own.map(({ dataset: name, split, videos, frames }) => {
    const isOnly = split && manifest.splits.filter((other) => other.split === split).length === 1;
    return { split: isOnly ? split : name, isHeldOut: ["val", "test"].includes(split), videos: videos.length, frames };
  }).sort((a, b) => a.isHeldOut - b.isHeldOut);
  const size = dataset.form === "store" && store.size ? null : store?.size ?? COMMON_SIZE;
  return { path: `/manifests/${encodeURIComponent(manifest.name)}`, title: manifest.name, parts, size, isOutdated: manifest.is_outdated };
};

const writeProgram = (url, { parts, size }) => {
  const writePart = ({ split, videos, frames }, number) => {
    const values = [JSON.stringify(url), split && JSON.stringify(split), frames > videos && "frames_per_clip=4", size && `size=(${size.join(", ")})`];
    const variable = !number ? "data" : split === "val" ? "held_out" : `data${number + 1}`;
    return [`# ${counted(videos, "video")}, ${counted(frames, "frame")}`, `${variable} = vp.VideoDataset(${values.filter(Boolean).join(", ")})`];
  };
  return ["import vsodpipe as vp", ...parts.flatMap(writePart), "batch = next(iter(vp.VideoLoader(data, batch_size=2, shuffle=True)))"].join("\n");
};

export const createStreaming = (dataset) => {
  const { manifest, isPending } = findManifests(dataset);
  if (isPending) return h("div", { class: "card streaming soft" }, "The code follows the manifest…");
  const source = chooseSource(dataset, manifest);
  if (!source) return null;
  if (source.isOutdated) return h("div", { class: "card streaming warning" }, `Videos of ${source.title} have changed since it was written. Save the selection again.`);
  const url = SERVER + source.path;
  const program = writeProgram(url, source);
  const address = h("code", { class: "command", id: "store-url" }, url);
  const code = h("pre", { id: "store-code" }, program);
  return h("div", { class: "card streaming" },
    h("div", { class: "line" }, h("span", { class: "what" }, h("b", {}, `Stream ${source.title}`), address),
      h("span", { class: "buttons" }, createCopyButton("Copy URL", url, address), createCopyButton("Copy code", program, code))),
    Boolean(findUnsavedExpression(dataset.name, manifest)) && h("p", { class: "warning" }, "The filter is not in this code yet. Save it as a manifest."),
    code,
    h("p", { class: "note" }, "On another machine or account, first set ", h("code", {}, `VSODPIPE_SERVER=${SERVER}`), " and ", h("code", {}, "VSODPIPE_TOKEN"), "."));
};
