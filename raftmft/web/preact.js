// The vendored libraries, as a module.

export const { createContext, render } = globalThis.preact;
export const { useContext, useEffect, useId, useLayoutEffect, useRef, useState } = globalThis.preactHooks;
export const html = globalThis.htm.bind(globalThis.preact.h);

/** What all pages know: `role`, `live` (live.js), `version` (rises when lists are out of date), `reload`, `begin`. */
export const Panel = createContext();
