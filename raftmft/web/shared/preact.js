// The vendored libraries, as a module.
//
// When a component is removed, the clean-up of `useEffect` may run as late as after the next paint. Use
// `useLayoutEffect` for work that must stop at once, and for listeners that read a ref, which is null by then.

import { h } from "./vendor/preact.mjs";

export { createContext, render } from "./vendor/preact.mjs";
export {
  useContext, useEffect, useErrorBoundary, useId, useLayoutEffect, useMemo, useRef, useState,
} from "./vendor/hooks.mjs";
export const html = globalThis.htm.bind(h);
