// Keeps the application usable if a part of it fails to render, as with a response from a member of another version.

import { html, useEffect, useErrorBoundary } from "./preact.js";

/** Shows its children, or a notice once they have thrown an error. A change of `place` shows them again. */
export function ErrorBoundary({ place, children }) {
  const [error, reset] = useErrorBoundary((thrown) => reportError(thrown));
  useEffect(() => void (error && reset()), [place]);
  return !error ? children : html`
    <div role="alert" class="notice bad boundary">
      <p>This page could not be displayed, possibly because of a server upgrade. Try again, or reload the page.</p>
      <p><button onClick=${reset}>Try again</button></p>
    </div>`;
}
