// The copies of local files that commands with --server have sent: their list, and deleting them.
import { ask, at, attempt, bytes, count, counted, createButton, h, name, redraw, table, when } from "./dom.js";

const attemptHere = (task) => attempt(at("copies").querySelector(".fault"), task);
const getTitle = (row) => row.dataset ?? "flow";

const deleteCopies = (row) => {
  const users = row.used_by.length ? ` An update of ${row.used_by.join(" and ")} then has to send them again.` : "";
  if (!confirm(`Delete ${counted(row.files, "file")} that ${row.sender ?? "someone"} has sent for ${getTitle(row)}?${users}`)) return;
  attemptHere(async () => {
    await ask(`/api/inputs/${row.folder}`, { method: "DELETE" });
    await drawCopies();
  });
};

const COLUMNS = [
  ["sent for", (row) => name(getTitle(row))],
  ["sender", (row) => name(row.sender ?? "-")],
  ["sent", (row) => when(row.sent)],
  ["files", (row) => count(row.files)],
  ["size", (row) => bytes(row.bytes)],
  ["largest", (row) => h("span", { class: "words" }, name(row.largest.join(", ")))],
  ["used by", (row) => (row.expires ? `nothing; expires ${when(row.expires)}` : name(row.used_by.join(", ")))],
  ["", (row) => createButton("Delete", `delete-${row.folder}`, () => deleteCopies(row), { "aria-label": `delete the copies for ${getTitle(row)}` })],
];

const drawCopies = async () => {
  const { copies } = await ask("/api/inputs");
  redraw(at("copy-list"), copies.length ? table("Sent copies", COLUMNS, copies) : h("p", { class: "soft" }, "There are none."));
};

// The list is loaded only on demand, as the server searches all datasets for it.
export const startCopies = () => at("copies").addEventListener("toggle", ({ target }) => target.open && attemptHere(drawCopies));
