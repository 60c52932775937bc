// Receives the node's live status as server-sent events (server/panel/live.py), and detects when they stop.

import { MANAGER } from "./actions.js";
import { ask } from "./api.js";
import { afterClick } from "./clicks.js";
import { useEffect, useState } from "./preact.js";

const SILENT_MS = 7000;
const AGAIN_MS = 2000;
const LOOK_MS = 5000;
export const KEPT_S = 3600;

/** Dispatches an event if the sign-in has ended, or if the role has changed to or from manager. */
const lookAtMe = (isManager) => ask("GET", "/panel/me").then(({ name, role }) => {
  if (!name) dispatchEvent(new Event("signedout"));
  else if (isManager !== (role === MANAGER)) dispatchEvent(new Event("rolechanged"));
}, () => {});

/**
 * Returns the latest event with the `samples` of the last hour, and with `blindSince` while the node is not responding.
 * Managers receive no events.
 */
export function useLive(isManager) {
  const [live, setLive] = useState({ samples: [] });
  useEffect(() => {
    if (isManager) {
      const looking = setInterval(() => document.hidden || lookAtMe(true), LOOK_MS);
      return () => clearInterval(looking);
    }
    let source, timer;
    let heardAt = Date.now();
    const update = (change) => afterClick(() => setLive(change));
    const after = (ms, step) => {
      clearTimeout(timer);
      timer = setTimeout(step, ms);
    };
    const stop = () => {
      clearTimeout(timer);
      source?.close();
    };
    const lose = () => {
      stop();
      update((last) => ({ ...last, blindSince: heardAt }));
      lookAtMe(false);
      after(AGAIN_MS, connect);
    };
    const hear = ({ data }) => {
      const event = JSON.parse(data);
      heardAt = Date.now();
      source.onerror = connect; // nodes close streams periodically, and a load balancer may switch nodes
      after(SILENT_MS, lose);
      update(({ samples }) => ({ ...event, samples: joined(event.is_first ? [] : samples, event) }));
    };
    function connect() {
      stop();
      if (document.hidden) return; // all tabs share the browser's six connections per host
      source = Object.assign(new EventSource("/panel/events"), { onmessage: hear, onerror: lose });
      after(SILENT_MS, lose);
    }
    connect();
    document.addEventListener("visibilitychange", connect);
    return () => {
      document.removeEventListener("visibilitychange", connect);
      stop();
    };
  }, []);
  return live;
}

function joined(before, { samples, now_ms }) {
  return samples.length ? [...before, ...samples].filter(([second]) => second > now_ms / 1000 - KEPT_S) : before;
}
