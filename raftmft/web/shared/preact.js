// The vendored libraries, as a module.

export const { createContext, render } = globalThis.preact;
export const { useContext, useEffect, useErrorBoundary, useId, useLayoutEffect, useMemo, useRef, useState } =
  globalThis.preactHooks;
export const html = globalThis.htm.bind(globalThis.preact.h);
