// The vendored libraries, and the panel's context.

import { createContext } from "./shared/preact.js";

export * from "./shared/preact.js";

/** The context of all pages: `me`, `role`, `live` (live.js), `version` (incremented to reload), `reload`, `begin`. */
export const Panel = createContext();
