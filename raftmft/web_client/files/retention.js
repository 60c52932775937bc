// What the server keeps of deleted and replaced files.

import { useAnswer } from "../api.js";
import { counted } from "../shared/phrases.js";
import { useEffect } from "../shared/preact.js";

const UNITS = [[86_400, "day"], [3600, "hour"], [60, "minute"], [1, "second"]];
const FOREVER_S = 365_000 * 86_400;

const useRetention = (path) => useAnswer(`/api/retention?path=${path}`);

/** Returns whether files in a folder can have versions. Loads `me` again if the user has been given a trash since. */
export function useHasVersions(path, me, onChanged) {
  const { value } = useRetention(path);
  useEffect(() => void (value?.can_restore && !me.has_trash && onChanged()), [value]);
  return Boolean(value?.has_versions);
}

/** Returns the length of a period, rounded down, such as "for 30 days". */
function periodText(seconds) {
  if (seconds >= FOREVER_S) return "without a time limit";
  const [length, unit] = UNITS.find(([each]) => seconds % each === 0 || seconds >= 3 * each);
  return `for ${counted(Math.floor(seconds / length), unit)}`;
}

/** Returns `{isPermanent, message}` for deleting entries of one folder. `retention` is from `useRetention`. */
function deletionOutcome(entries, retention) {
  const has = (type) => entries.some((entry) => entry.type === type);
  const isOneFile = entries.length === 1 && has("file");
  const [subject, it] = isOneFile ? ["The file stays", "it"] : ["The files stay", "them"];
  const isPermanent = !retention.trash_seconds || !(has("file") || has("directory"));
  const inTrash = () => [
    `${subject} in the trash ${periodText(retention.trash_seconds)}${
      retention.has_size_limit ? ", unless space runs short" : ""}.`,
    retention.can_restore ? `You can restore ${it} from there.` : `To get ${it} back, ask your administrator.`,
    has("directory") && "Empty folders and shortcuts are not kept.",
    !has("directory") && has("link") && "Shortcuts are not kept.",
  ];
  const sentences = [
    has("directory") && "A folder is deleted with everything in it.",
    ...(isPermanent ? ["This cannot be undone: nothing goes to the trash."] : inTrash()),
  ];
  return { isPermanent, message: sentences.filter(Boolean).join(" ") };
}

/** Returns the `message` of a dialog that deletes entries at or in `path`, and its `submit` and `disabled`. */
export function useDeletion(path, entries) {
  const { value, error } = useRetention(path);
  const outcome = value && deletionOutcome(entries, value);
  const unknown = error && "This may be permanent. The server could not be asked whether there is a trash.";
  return { message: outcome?.message ?? unknown ?? "Checking whether this can be undone…",
    submit: outcome?.isPermanent ? "Delete permanently" : "Delete", disabled: !outcome && !unknown };
}
