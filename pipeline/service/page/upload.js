// Uploads: resumable ones of single files, and folders as one archive.
import { ask, bytes } from "./dom.js";

const SLICE_BYTES = 8 * 2 ** 20;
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

// Send a file for a purpose: {dataset}, {predict} or {sources}. Return the finished upload.
export const sendFile = async (file, purpose, bar, status) => {
  let upload = await beginUpload(file, purpose);
  do {
    [bar.max, bar.value] = [file.size, upload.offset];
    status.textContent = `sending ${file.name}: ${bytes(upload.offset)} of ${bytes(file.size)}`;
    const body = file.slice(upload.offset, upload.offset + SLICE_BYTES);
    upload = await ask(`/api/uploads/${upload.id}`, { method: "PATCH", body, headers: { "upload-offset": String(upload.offset) } });
  } while (upload.offset < file.size);
  localStorage.removeItem(getResumeKey(file, purpose));
  return upload;
};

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
  return new File([...members, new Uint8Array(2 * TAR_BLOCK)], name);
};
