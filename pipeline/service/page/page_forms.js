// The form for a new job, generated from the API's JSON Schema, and the upload form.
import { ask, at, bytes, h } from "./page_dom.js";

// Common options; the others are under "More options".
const MAIN = { import: ["own"], flow: ["engine"], pack: ["size"], train: ["stage", "set"], test: ["dataset"], run: ["network"] };
const HINTS = { names: "known-data", name: "known-data", folders: "known-runs", manifest: "known-manifests", checkpoint: "known-runs", resume: "known-runs", dataset: "known-data" };
const SLICE = 8 * 2 ** 20;

let kinds = {};
let added = () => {};

// ---- a new job ----------------------------------------------------------------------------------

const types = (schema) => (schema.anyOf ?? [schema]).filter((each) => each.type !== "null");

const field = (kind, name, schema, needed) => {
  const [about] = types(schema);
  const id = `option-${name}`;
  const fallback = schema.default;
  const common = { id, name, "data-type": about.type, "data-items": about.items?.type, "aria-describedby": `${id}-said` };
  const said = h("span", { class: "soft said", id: `${id}-said` }, schema.description);
  const label = h("label", { for: id }, name.replaceAll("_", " "), needed && h("span", { class: "soft" }, " (required)"));
  if (about.type === "boolean") {
    return h("div", { class: "field check" }, h("input", { ...common, type: "checkbox", checked: fallback === true }), label, said);
  }
  if (about.enum) {
    const choices = about.enum.map((value) => h("option", { value, selected: value === fallback }, value));
    return h("div", { class: "field" }, label, h("select", common, fallback == null && h("option", { value: "" }), choices), said);
  }
  const number = about.type === "integer" || about.type === "number";
  const input = about.type === "array" && !HINTS[name]
    ? h("textarea", { ...common, rows: 1, required: needed })
    : h("input", {
      ...common, type: number ? "number" : "text", min: about.minimum, step: about.type === "number" ? "any" : null,
      required: needed, list: kind === "import" ? null : HINTS[name], autocomplete: "off",
      placeholder: fallback != null && fallback !== "" ? String(fallback) : null,
    });
  if (about.items?.enum) said.append(` One of ${about.items.enum.join(", ")}.`);
  if (about.type === "array") said.append(" Separate several with commas or new lines.");
  return h("div", { class: "field" }, label, input, said);
};

const valueOf = (input) => {
  if (input.type === "checkbox") return input.checked === input.defaultChecked ? undefined : input.checked;
  if (input.selectedOptions?.[0].defaultSelected) return undefined;
  const text = input.value.trim();
  if (!text) return undefined;
  const plain = (word, type) => (type === "integer" || type === "number" ? Number(word) : word);
  if (input.dataset.type !== "array") return plain(text, input.dataset.type);
  return text.split(/[\n,]/).map((word) => word.trim()).filter(Boolean).map((word) => plain(word, input.dataset.items));
};

const drawForm = (kind, values = {}) => {
  const schema = kinds[kind];
  const needed = schema.required ?? [];
  // names are optional for a manifest, but usually given
  const main = [...needed, ...(MAIN[kind] ?? []), ...("names" in schema.properties ? ["names"] : [])];
  const fields = Object.entries(schema.properties).map(([name, about]) => [name, field(kind, name, about, needed.includes(name))]);
  const shown = fields.filter(([name]) => main.includes(name)).map(([, each]) => each);
  const rest = fields.filter(([name]) => !main.includes(name)).map(([, each]) => each);
  const select = h("select", { id: "kind", onchange: (event) => drawForm(event.target.value) },
    Object.keys(kinds).map((each) => h("option", { value: each, selected: each === kind }, each)));
  const more = h("details", {}, h("summary", {}, "More options"), h("div", { class: "fields" }, rest));
  at("job").replaceChildren(
    h("div", { class: "fields" }, h("div", { class: "field" }, h("label", { for: "kind" }, "command"), select), shown),
    rest.length ? more : "",
    h("div", { class: "tools" }, h("button", { type: "submit", class: "main" }, "Start"), h("span", { class: "fault", role: "alert" })));
  for (const [name, value] of Object.entries(values)) {
    const input = at(`option-${name}`);
    if (!input) continue;
    if (input.type === "checkbox") input.checked = value;
    else input.value = Array.isArray(value) ? value.join("\n").replaceAll("\n", input.tagName === "INPUT" ? ", " : "\n") : value;
    if (more.contains(input)) more.open = true;
  }
};

const submit = async (event) => {
  event.preventDefault();
  const form = at("job");
  const fault = form.querySelector(".fault");
  const given = [...form.querySelectorAll("[name]")].map((input) => [input.name, valueOf(input)]);
  fault.textContent = "";
  try {
    const json = { kind: at("kind").value, arguments: Object.fromEntries(given.filter(([, value]) => value !== undefined)) };
    added(await ask("/api/jobs", { method: "POST", json }));
  } catch (problem) {
    fault.textContent = problem.message;
  }
};

// Fill in the form, so that the user can check it before submitting.
export const fillIn = (kind, values) => {
  if (!kinds[kind]) return;
  drawForm(kind, values);
  at("new").scrollIntoView({ block: "start" });
  at("job").querySelector("button.main").focus({ preventScroll: true });
};
export const again = (job) => fillIn(job.kind, job.arguments);

export const suggest = (id, values) => {
  const list = at(id) ?? document.body.appendChild(h("datalist", { id }));
  list.replaceChildren(...values.map((value) => h("option", { value })));
};

// ---- an upload ------------------------------------------------------------------------------------

const slug = (text) => text.replace(/\.[^.]+$/, "").replace(/[^A-Za-z0-9_-]+/g, "_").replace(/^[_-]+|[_-]+$/g, "") || "video";

// An interrupted upload of the same file is resumed.
const stored = (file, purpose) => `vsodpipe-upload ${JSON.stringify(purpose)} ${file.name} ${file.size} ${file.lastModified}`;

const begin = async (file, purpose) => {
  const id = localStorage.getItem(stored(file, purpose));
  if (id) {
    try {
      const upload = await ask(`/api/uploads/${id}`);
      if (upload.job === null) return upload;
    } catch (fault) {
      if (fault.status !== 404) throw fault;
    }
  }
  const upload = await ask("/api/uploads", { method: "POST", json: { name: file.name, bytes: file.size, ...purpose } });
  localStorage.setItem(stored(file, purpose), upload.id);
  return upload;
};

// Send a file for a purpose, {dataset} or {predict}; return the number of its job.
export const send = async (file, purpose, show, signal) => {
  let upload = await begin(file, purpose);
  while (upload.job === null) {
    show(upload);
    const body = file.slice(upload.offset, upload.offset + SLICE);
    const headers = { "upload-offset": String(upload.offset) };
    upload = await ask(`/api/uploads/${upload.id}`, { method: "PATCH", body, headers, signal });
  }
  localStorage.removeItem(stored(file, purpose));
  return upload.job;
};

const drawUpload = () => {
  const file = h("input", { type: "file", id: "file", required: true, onchange: () => (dataset.value ||= slug(file.files[0]?.name ?? "")) });
  const dataset = h("input", { type: "text", id: "dataset", required: true, pattern: "[A-Za-z0-9_][A-Za-z0-9_.\\-]*", autocomplete: "off", "aria-describedby": "dataset-said" });
  const fault = h("span", { class: "fault", role: "alert" });
  const bar = h("progress", { max: 1, value: 0, hidden: true, "aria-label": "progress of the upload" });
  const words = h("span", { class: "soft", role: "status" });
  const stop = h("button", { type: "button", hidden: true }, "Pause");
  const start = h("button", { type: "submit", class: "main" }, "Upload");
  const form = at("sending");
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const [chosen] = file.files;
    const control = new AbortController();
    stop.onclick = () => control.abort();
    const begun = performance.now();
    let first = null;
    const show = ({ offset, bytes: total }) => {
      first ??= offset;
      [bar.max, bar.value] = [total, offset];
      const rate = (offset - first) / ((performance.now() - begun) / 1000);
      words.textContent = `${bytes(offset) === "-" ? "0 B" : bytes(offset)} of ${bytes(total)}${rate > 0 ? `, ${bytes(rate)}/s` : ""}`;
    };
    [fault.textContent, start.disabled, stop.hidden, bar.hidden] = ["", true, false, false];
    try {
      const id = await send(chosen, { dataset: dataset.value }, show, control.signal);
      words.textContent = `${chosen.name} is uploaded. Job ${id} imports it.`;
      bar.hidden = true;
      added(await ask(`/api/jobs/${id}`));
    } catch (problem) {
      fault.textContent = control.signal.aborted ? "Paused. Upload the same file again to continue." : problem.message;
    }
    [start.disabled, stop.hidden] = [false, true];
  });
  form.replaceChildren(
    h("div", { class: "fields" },
      h("div", { class: "field" }, h("label", { for: "file" }, "video file or archive"), file),
      h("div", { class: "field" }, h("label", { for: "dataset" }, "dataset"), dataset,
        h("span", { class: "soft said", id: "dataset-said" }, "A new name; for an official archive, the name of its card, such as davis."))),
    bar,
    h("div", { class: "tools" }, start, stop, words, fault));
};

export const startForms = async (whenAdded) => {
  added = whenAdded;
  kinds = await ask("/api/kinds");
  at("job").addEventListener("submit", submit);
  drawForm(kinds.flow ? "flow" : Object.keys(kinds)[0]);
  drawUpload();
};
