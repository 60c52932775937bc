// Follows loader.js in the stub that a page of 0.4.0 or earlier gets instead of any of its scripts.

const root = document.querySelector("#client, #panel"); // missing if another stub has already run
if (root?.hasChildNodes()) {
  // The web client is running, and will ask the user to reload. That is done for the user only before the first view.
  const isFirstView = root.querySelector(":scope > .loading") && !root.querySelector(".ended");
  const isIdle = dispatchEvent(new Event("beforeunload", { cancelable: true }));
  const wasReloaded = performance.getEntriesByType("navigation")[0]?.type === "reload";
  if (isFirstView && isIdle && !wasReloaded) location.reload();
} else if (root) {
  // Without its root element, the old application cannot start. The bundle runs after all old scripts have ended.
  root.replaceWith(Object.assign(document.createElement("p"), { id: "loading", textContent: "Loading…" }));
  document.querySelectorAll("link[rel=stylesheet]").forEach((link) => link.remove());
  addEventListener("DOMContentLoaded", loadBundle);
}
throw new Error("This script belongs to an earlier version than the server runs."); // stops the importing modules
