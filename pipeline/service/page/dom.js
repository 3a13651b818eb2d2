// Helpers for elements, requests and formatting. Text is always inserted as text, never as markup.

// The address of the server, with the path prefix of a proxy. The API's URLs lack that prefix.
const PREFIX = location.pathname.replace(/\/[^/]*$/, "");
export const SERVER = location.origin + PREFIX;
export const locate = (url) => (url?.startsWith("/") ? PREFIX + url : url);

// A browser knows neither user nor machine, so it gets a name of its own.
const nameBrowser = () => {
  if (!localStorage.getItem("vsodpipe-sender")) localStorage.setItem("vsodpipe-sender", `browser ${Math.random().toString(36).slice(2, 6)}`);
  return localStorage.getItem("vsodpipe-sender");
};

const fill = (element, attributes, children) => {
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (key === "href") element.setAttribute(key, locate(value));
    else if (value === true) element.setAttribute(key, "");
    else if (value !== false && value != null) element.setAttribute(key, value);
  }
  element.append(...children.flat(9).filter((child) => child != null && child !== false));
  return element;
};
export const h = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
export const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

export const at = (id) => document.getElementById(id);
export const name = (text) => h("bdi", {}, text); // isolates right-to-left text
export const createButton = (text, key, onclick, more = {}) => h("button", { type: "button", "data-key": key, onclick, ...more }, text);
export const createFault = (text) => h("p", { class: "fault", role: "alert" }, text);

// Replace the choices of a <select>, [value, text] each, and keep the chosen one if it is still there.
export const setChoices = (select, choices, preferred = select.value) => {
  const signature = JSON.stringify(choices);
  if (select.dataset.choices !== signature) select.replaceChildren(...choices.map(([value, text]) => h("option", { value }, text)));
  select.dataset.choices = signature;
  if (choices.some(([value]) => value === preferred)) select.value = preferred;
};

// Copies `text`. Without a clipboard, as over plain HTTP, it selects the element that shows the text.
export const createCopyButton = (label, text, element = null) => {
  const button = h("button", { type: "button" }, label);
  button.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      if (!element) button.before((element = h("code", { class: "command" }, text)));
      getSelection().selectAllChildren(element);
      if (!document.execCommand("copy")) return;
    }
    button.textContent = "Copied";
    setTimeout(() => (button.textContent = label), 2000);
  });
  return button;
};

// Run `task`, and show its error in `place`.
export const attempt = async (place, task) => {
  place.textContent = "";
  try {
    await task();
  } catch (fault) {
    place.textContent = fault.message;
  }
};

// Send a request to the API; errors have the message of the server.
export const ask = async (path, { method = "GET", json, ...more } = {}) => {
  const body = json === undefined ? more.body : JSON.stringify(json);
  const headers = { "x-requested-with": "vsodpipe", "x-sender": nameBrowser(), ...(json === undefined ? {} : { "content-type": "application/json" }), ...more.headers };
  let answer;
  try {
    answer = await fetch(locate(path), { method, body, headers, cache: "no-store", signal: more.signal });
  } catch (fault) {
    throw Object.assign(new Error("the server does not respond."), { status: 0, fault });
  }
  if (answer.status === 401 && path !== "/login") location.reload(); // the session has ended, so ask for the token
  const kind = answer.headers.get("content-type") ?? "";
  const value = kind.startsWith("application/json") && answer.status !== 204 ? await answer.json() : await answer.text();
  if (!answer.ok) throw Object.assign(new Error(value.error ?? `the server answered ${answer.status}.`), { status: answer.status });
  return value;
};

export const getFileName = (url) => decodeURIComponent(url.split("/").pop());
export const count = (number) => number.toLocaleString("en");
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
export const bytes = (number) => {
  const power = number < 1 ? 0 : Math.min(4, Math.floor(Math.log10(number) / 3));
  const value = number / 1000 ** power;
  return `${value.toFixed(power && value < 10 ? 1 : 0)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
};
export const duration = (seconds) => {
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h ${Math.floor((seconds % 3600) / 60)} min`;
  return `${Math.round(seconds / 86400)} days`;
};
export const when = (seconds) => {
  const date = new Date(seconds * 1000);
  const today = date.toDateString() === new Date().toDateString();
  const time = date.toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
  return today ? time : `${date.toLocaleDateString("en-CA")} ${time}`;
};

// A table whose first column is the row header; columns: [title, cell(row)].
export const table = (caption, columns, rows) =>
  h("div", { class: "scroll tall listing", tabindex: "0", role: "region", "aria-label": caption },
    h("table", {},
      h("thead", {}, h("tr", {}, columns.map(([title]) => h("th", { scope: "col" }, title)))),
      h("tbody", {}, rows.map((row) => h("tr", {}, columns.map(([, cell], i) =>
        i ? h("td", {}, cell(row)) : h("th", { scope: "row" }, cell(row))))))));

// Replace a part of the page, but keep focus and scroll position. What is equal stays, so no click is lost.
export const redraw = (place, ...children) => {
  const draft = h("div", {}, children.map((child) => child || null));
  if (draft.innerHTML === place.innerHTML) return;
  const key = place.contains(document.activeElement) && document.activeElement.closest("[data-key]")?.dataset.key;
  const scrolled = place.querySelector(".tall")?.scrollTop;
  place.replaceChildren(...draft.childNodes);
  if (scrolled) place.querySelector(".tall")?.scrollTo(0, scrolled);
  if (key) place.querySelector(`[data-key="${CSS.escape(key)}"]`)?.focus();
};
