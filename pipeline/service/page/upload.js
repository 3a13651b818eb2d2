// Uploads: resumable ones of single files, and folders as one archive.
import { ask, bytes, counted } from "./dom.js";

// The size of the parts follows the link and the limit of a proxy, as in part_size.py.
const [MIN_BYTES, FIRST_BYTES, MAX_BYTES] = [2 ** 13, 2 ** 19, 8 * 2 ** 20];
const [QUICK_MS, SLOW_MS] = [2000, 15000];
const PARTS_AFTER_FAILURE = 16;
const TIMEOUT_MS = 180000; // of one part; the last one includes the check of the file
const PATIENCE_MS = 60000; // without progress
const RETRIED = [0, 408, 409, 429, 502, 503, 504];
const part = { bytes: FIRST_BYTES, limit: MAX_BYTES, toWait: 0 };
const TAR_BLOCK = 512;

// An interrupted upload of the same file is resumed.
const getResumeKey = (file, purpose) => `vsodpipe-upload ${JSON.stringify({ ...purpose, is_new: undefined })} ${file.name} ${file.size} ${file.lastModified}`;

const beginUpload = async (file, purpose) => {
  const id = localStorage.getItem(getResumeKey(file, purpose));
  if (id) {
    try {
      const upload = await ask(`/api/uploads/${id}`);
      if (upload.job === null) return upload;
    } catch (fault) {
      if (fault.status !== 404) throw fault;
    }
  }
  if (!file.size) throw new Error(`${file.name}: is empty.`);
  const upload = await ask("/api/uploads", { method: "POST", json: { name: file.name, bytes: file.size, ...purpose } });
  localStorage.setItem(getResumeKey(file, purpose), upload.id);
  return upload;
};

// Send the next part of an upload, and return its state. Parts shrink until one arrives.
const sendPart = async (file, upload) => {
  let failingSince = null;
  for (let state = upload; ; state = null) {
    const started = Date.now();
    const body = file.slice(upload.offset, upload.offset + part.bytes);
    const half = Math.max(MIN_BYTES, Math.floor(body.size / 2));
    try {
      state ??= await ask(`/api/uploads/${upload.id}`); // an interrupted part may have arrived
      if (state.offset !== upload.offset) return state;
      const headers = { "upload-offset": String(upload.offset) };
      state = await ask(`/api/uploads/${upload.id}`, { method: "PATCH", body, headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
      if (body.size && state.offset === upload.offset) throw Object.assign(new Error("no bytes have arrived."), { status: 0 });
      const took = Date.now() - started;
      part.toWait -= 1;
      if (took > SLOW_MS) part.bytes = half;
      else if (took < QUICK_MS && part.toWait <= 0 && body.size === part.bytes) part.bytes = Math.min(2 * part.bytes, part.limit);
      return state;
    } catch (fault) {
      if (fault.status === 413 && body.size <= MIN_BYTES) throw new Error("a proxy refuses the upload. Raise its limit, which is client_max_body_size in nginx.");
      if (fault.status === 413) part.bytes = part.limit = half;
      else if (!RETRIED.includes(fault.status) || Date.now() - (failingSince ??= Date.now()) > PATIENCE_MS) throw fault;
      else {
        Object.assign(part, { bytes: half, toWait: PARTS_AFTER_FAILURE });
        await new Promise((resolve) => setTimeout(resolve, 1000));
      }
    }
  }
};

const sendWhole = async (file, purpose, bar, status) => {
  let upload = await beginUpload(file, purpose);
  do {
    [bar.max, bar.value] = [file.size, upload.offset];
    status.textContent = `sending ${file.title ?? file.name}: ${bytes(upload.offset)} of ${bytes(file.size)}`;
    upload = await sendPart(file, upload);
  } while (upload.offset < file.size);
  localStorage.removeItem(getResumeKey(file, purpose));
  return upload;
};

// Send a file for a purpose: {dataset}, {predict} or {sources}. Return the finished upload.
// If the server has other files of the same names, the user decides whether to replace them.
export const sendFile = (file, purpose, bar, status) => sendWhole(file, purpose, bar, status).catch((fault) => {
  if (fault.status !== 412 || !confirm(`${fault.message}\n\nReplace?`)) throw fault;
  return sendWhole(file, { ...purpose, replace: true }, bar, status);
});

const readEntry = async (entry) => {
  if (entry.isFile) return [{ path: entry.fullPath.slice(1), file: await new Promise((...settle) => entry.file(...settle)) }];
  const reader = entry.createReader();
  const files = [];
  for (;;) { // a folder comes in portions
    const entries = await new Promise((...settle) => reader.readEntries(...settle));
    if (!entries.length) return files.flat(2);
    files.push(await Promise.all(entries.map(readEntry)));
  }
};

export const listChosenFiles = (files) => [...files].map((file) => ({ path: file.webkitRelativePath || file.name, file }));

// Return {path, file} of all dropped files, also of those in folders.
export const readDroppedFiles = async (transfer) => {
  const entries = [...transfer.items].map((item) => item.webkitGetAsEntry());
  if (entries.includes(null)) return listChosenFiles(transfer.files);
  return (await Promise.all(entries.map(readEntry))).flat();
};

// A member of a tar file in the GNU format: header, content, padding.
const createTarMember = (type, content) => {
  const header = new Uint8Array(TAR_BLOCK);
  const write = (offset, text) => header.set(new TextEncoder().encode(text), offset);
  write(0, "file");
  write(100, "0000644");
  header[124] = 0x80; // the size is binary, as a video may have more than 8 GiB
  new DataView(header.buffer).setBigUint64(128, BigInt(content.size));
  write(148, " ".repeat(8));
  write(156, type);
  write(257, "ustar  ");
  write(148, `${header.reduce((sum, byte) => sum + byte).toString(8).padStart(6, "0")}\0`);
  return [header, content, new Uint8Array(-content.size & (TAR_BLOCK - 1))];
};

// Join files, {path, file} each, without reading them. Thousands of masks are then one upload.
export const createArchive = (name, files) => {
  const members = files.flatMap(({ path, file }) => [...createTarMember("L", new Blob([`${path}\0`])), ...createTarMember("0", file)]);
  return Object.assign(new File([...members, new Uint8Array(2 * TAR_BLOCK)], name), { title: counted(files.length, "file") });
};
