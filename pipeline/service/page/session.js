// Signing in and out. Every change of the session loads the page anew, so nothing is started twice.
import { ask, at, attempt, SERVER } from "./dom.js";

const logIn = (token) => attempt(at("login").querySelector(".fault"), async () => {
  await ask("/login", { method: "POST", json: { token } });
  location.reload();
});

// Return whether this browser is signed in; if not, ask for the token.
// The server prints an address with #token=TOKEN, and leads from a link to a file to #open=PATH.
export const openSession = async () => {
  const [, key, value] = location.hash.match(/^#(token|open)=(.*)/) ?? [];
  if (key === "token") history.replaceState(null, "", location.pathname);
  const { ok } = await ask("/api/me");
  if (ok && key === "open" && value.startsWith("/")) location.replace(SERVER + value);
  if (!ok && key === "token") await logIn(value);
  at("login").hidden = ok;
  at("logout").hidden = !ok;
  if (!ok) at("token").focus();
  return ok;
};

at("login").addEventListener("submit", (event) => {
  event.preventDefault();
  logIn(at("token").value);
});
at("logout").addEventListener("click", () => ask("/logout", { method: "POST" }).then(() => location.reload()));
addEventListener("hashchange", () => location.hash.startsWith("#token=") && location.reload());
