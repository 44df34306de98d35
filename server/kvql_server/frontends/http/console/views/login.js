// Asks for a password, or in kvql ui for a new link.

import { health, logIn } from "../base/api.js";
import { dialog, el, fill, message } from "../base/dom.js";
import { store } from "../base/store.js";

/** Logs in with the token in the address, and removes it from there. Returns whether there was one. */
export async function useLink() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) return false;
  history.replaceState(null, "", location.pathname);
  await logIn(`Bearer ${token}`).catch(() => {}); // the first request then asks for a login
  return true;
}

/** Returns when the user has logged in. The page stays as it is behind the dialog. */
export async function askForLogin(hasExpired) {
  const { passwords } = await health();
  const user = el("input", {
    name: "username",
    autocomplete: "username",
    autocapitalize: "off",
    required: true,
    value: store.about?.user,
  });
  const password = el("input", {
    name: "password",
    type: "password",
    autocomplete: "current-password",
    required: true,
  });
  const problem = el("div", hasExpired && el("p.muted", "Your session has expired. Log in again to continue."));
  const form = el(
    "form",
    problem,
    el("label", "User", user),
    el("label", "Password", password),
    el("button.primary", "Log in"),
  );
  const needsLink = el(
    "p",
    "Each link works once. Open the newest one that ",
    el("code", "kvql ui"),
    " has printed in its terminal.",
  );
  const made = dialog(
    "dialog.login",
    passwords ? "Log in to KVQL" : "This tab needs a new link",
    passwords ? form : needsLink,
  );
  made.setAttribute("closedby", "none");
  made.addEventListener("cancel", (event) => event.preventDefault());
  if (user.value) password.focus();
  await new Promise((resolve) => {
    form.addEventListener("submit", async (event) => {
      event.preventDefault();
      const encoded = new TextEncoder().encode(`${user.value}:${password.value}`);
      try {
        await logIn(`Basic ${btoa(String.fromCharCode(...encoded))}`);
        // another user must neither see this page nor inherit the request that waits
        if (store.about && store.about.user !== user.value) {
          sessionStorage.removeItem("kvql.text");
          history.replaceState(null, "", location.pathname);
          location.reload();
        } else resolve();
      } catch (error) {
        fill(problem, message({ message: error.message, hint: error.hint }));
        password.select();
      }
    });
  });
  made.close();
}
