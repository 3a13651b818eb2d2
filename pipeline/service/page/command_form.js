// The form for any command, generated from the JSON Schema of its arguments.
import { at, attempt, createFault, getFileName, h, setChoices } from "./dom.js";
import { state, submitJobs } from "./state.js";

// Shown with the required options; the others are under "More options".
const COMMON_OPTIONS = {
  import: ["own"], flow: ["engine"], manifest: ["names", "hold_out"], pack: ["engine", "masks", "size"],
  train: ["stage", "set"], test: ["dataset"], eval: ["manifest"], run: ["network"],
};

const listSuggestions = (kind, option) => {
  const datasets = state.datasets.map((dataset) => dataset.name);
  const runs = state.runs.map((run) => `runs/${run.name}`);
  const manifests = [...new Set(state.datasets.flatMap((dataset) => dataset.manifests))].map(getFileName);
  const suggestions = {
    names: datasets, dataset: datasets, name: kind === "pack" ? datasets : undefined, manifest: manifests,
    checkpoint: runs, resume: runs, places: runs, folders: runs.map((run) => `${run}/maps`),
  };
  return suggestions[option] ?? [];
};

// An option that takes a number or text gets a field for text.
const getType = (schema) => (schema.anyOf ?? [schema]).findLast((type) => type.type !== "null");

const createInput = (schema, attributes, value) => {
  const type = getType(schema).items ?? getType(schema);
  if (type.type === "boolean") return h("input", { ...attributes, type: "checkbox", checked: value });
  if (type.enum) {
    const select = h("select", attributes);
    const choices = new Set([...schema.examples, value ?? schema.examples[0]]);
    setChoices(select, [["", schema.default ? `${schema.default} (default)` : ""], ...[...choices].map((choice) => [choice, choice])], value);
    return select;
  }
  const isNumber = type.type === "integer" || type.type === "number";
  return h("input", {
    ...attributes, value, type: isNumber ? "number" : "text", min: type.minimum, max: type.maximum,
    step: type.type === "number" && "any", placeholder: schema.default, autocomplete: "off",
  });
};

// An option that takes several values has one input for each, so that no character separates them.
const createField = (kind, option, schema, isRequired, value) => {
  const id = `option-${option}`;
  const isList = getType(schema).type === "array";
  const label = option.replaceAll("_", " ");
  const suggestions = schema.examples ?? listSuggestions(kind, option);
  const attributes = { name: option, list: suggestions.length > 0 && `${id}-choices`, "aria-describedby": `${id}-help` };
  const createExtra = (extra) => createInput(schema, { ...attributes, "aria-label": `further ${label}` }, extra);
  const [first, ...others] = [value ?? []].flat();
  const input = createInput(schema, { ...attributes, id, required: isRequired }, first);
  const add = isList && h("button", { type: "button", class: "link", onclick: () => {
    add.before(createExtra());
    add.previousSibling.focus();
  } }, "Add another");
  return h("div", { class: input.type === "checkbox" ? "field check" : "field" },
    h("label", { for: id }, label, isRequired && h("span", { class: "soft" }, " (required)")),
    input, others.map(createExtra), add,
    h("span", { class: "soft help", id: `${id}-help` }, schema.description),
    h("datalist", { id: `${id}-choices` }, suggestions.map((choice) => h("option", { value: choice }))));
};

const readArguments = (kind) => {
  const values = {};
  for (const input of at("job").querySelectorAll("[name]")) {
    const text = input.type === "checkbox" ? input.checked : input.value.trim();
    if (!text) continue;
    const value = input.type === "number" ? Number(text) : text;
    const isList = getType(state.kinds[kind].properties[input.name]).type === "array";
    values[input.name] = isList ? [...(values[input.name] ?? []), value] : value;
  }
  return values;
};

// Open the form of a command with these values, so that the user can check them first.
export const openCommandForm = (kind, values = {}) => {
  const { properties, required = [] } = state.kinds[kind];
  const isCommon = (option) => required.includes(option) || COMMON_OPTIONS[kind]?.includes(option) || option in values;
  const createFields = (options) => h("div", { class: "fields" },
    options.map((option) => createField(kind, option, properties[option], required.includes(option), values[option])));
  const options = Object.keys(properties);
  const fault = createFault();
  at("command-title").textContent = `vsodpipe ${kind}`;
  at("job").replaceChildren(
    createFields(options.filter(isCommon)),
    h("details", {}, h("summary", {}, "More options"), createFields(options.filter((option) => !isCommon(option)))),
    h("button", { type: "submit", class: "main" }, "Start"),
    fault);
  at("job").onsubmit = (event) => {
    event.preventDefault();
    attempt(fault, async () => {
      await submitJobs([kind, readArguments(kind)]);
      at("command").close();
      location.hash = "#jobs";
    });
  };
  at("command").showModal();
  at("job").querySelector("[name]").focus();
};

export const startCommandForm = () => {
  const select = at("kind");
  setChoices(select, [["", "Run a command…"], ...Object.keys(state.kinds).map((kind) => [kind, kind])]);
  select.addEventListener("change", () => {
    openCommandForm(select.value);
    select.value = "";
  });
  select.hidden = false;
};
