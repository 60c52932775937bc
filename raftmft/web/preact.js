// The vendored libraries, as a module.

export const { createContext, render } = globalThis.preact;
export const { useContext, useEffect, useId, useLayoutEffect, useRef, useState } = globalThis.preactHooks;
export const html = globalThis.htm.bind(globalThis.preact.h);

/** The context of all pages: `me`, `role`, `live` (live.js), `version` (incremented to reload), `reload`, `begin`. */
export const Panel = createContext();
