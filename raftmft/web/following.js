// Reloads a page for a while, until something that is in progress has ended.

import { Panel, useContext, useEffect, useRef } from "./preact.js";

const EVERY_MS = 1500;
/** Each request counts as activity, so a page that reloaded forever would prevent the sign-out after idle time. */
const MAX_RELOADS = 40;

/** Reloads the page's data shortly after `state`, a result of `useLoaded`, has arrived, if `isInProgress`. */
export function useFollowing(state, isInProgress) {
  const { reload } = useContext(Panel);
  const [count, isOwn] = [useRef(0), useRef(false)];
  useEffect(() => {
    count.current = isOwn.current ? count.current + 1 : 0; // it starts again after the administrator has done something
    isOwn.current = false;
    if (!isInProgress || count.current >= MAX_RELOADS) return undefined;
    const timer = setTimeout(() => {
      isOwn.current = true;
      reload();
    }, EVERY_MS);
    return () => clearTimeout(timer);
  }, [state.time]);
}
