// Requests the bundle until a member serves it, and reports delays in the element #loading.

async function loadBundle() {
  const PAUSE_STEP_MS = 200;
  const MAX_PAUSE_MS = 5000;
  const url = "/static/bundle.js";
  const notice = document.getElementById("loading");
  Object.assign(notice.style, { margin: "30vh 1rem 0", font: "1rem system-ui, sans-serif", textAlign: "center" });
  for (let attempt = 1; ; attempt++) {
    try {
      return await import(attempt === 1 ? url : `${url}?attempt=${attempt}`); // browsers remember a failed address
    } catch (error) {
      const hasArrived = !notice.isConnected || error instanceof SyntaxError;
      if (hasArrived) {
        notice.textContent = "This page could not be started. Reload it, or use a newer browser.";
        document.body.replaceChildren(notice);
        throw error;
      }
    }
    if (attempt > 1) notice.textContent = "Waiting for the server. This page will continue automatically.";
    await new Promise((resolve) => setTimeout(resolve, Math.min(attempt * PAUSE_STEP_MS, MAX_PAUSE_MS)));
  }
}
