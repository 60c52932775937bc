// Who else can read a folder, which users are told before other people's files go there.

import { api } from "../api.js";
import { sentence } from "../shared/phrases.js";
import { html } from "../shared/preact.js";
import { useLoaded } from "../shared/requests.js";
import { text } from "../widgets.js";

const UNKNOWN = "The server could not be asked who else can read this folder.";

const readersOf = (path) => api("GET", `/api/link-readers?href=${encodeURIComponent(`/files${path}`)}`);

/** Returns `{value, error, isLoading}`. Without a path, it asks for nothing. */
export function useReaders(path) {
  const answer = useLoaded(path, async () => path && readersOf(path));
  return { ...answer, isLoading: Boolean(path) && !answer.time };
}

export const readersNotice = ({ value, error }) => (error || value?.text) && html`
  <p role="status" class="notice warn">${error ? UNKNOWN : text(sentence(value.text))}</p>`;
