// The text of the actions that remove, move and erase files.

import { action } from "../../shared/phrases.js";

const hints = { reason: "Optional. It appears in the audit log and in the file's timeline." };
const remove = action("Remove", "Users can no longer see, download or restore what you remove.", { hints });
const move = action("Move", "Nothing is replaced at the destination. Its quota and inspection apply, but no other "
  + "rule runs.", { hints });

const erase = action("Erase", "The lines below say what is erased, and what remains.", {
  submit: "Erase permanently", hints: { reason: "It stays in the audit log, so avoid personal data." } });

export const TEXTS = {
  labels: { move_to: "Destination", keep_events: "Let unfinished events still deliver it" },
  hints: { move_to: "A directory with a final slash, such as /globex/out/ or /:inbox/, or the complete new path." },
  actions: {
    fileRemove: remove, subtreeRemove: remove, fileMove: move, subtreeMove: move,
    fileErase: erase, subtreeErase: erase, versionErase: erase,
    versionHide: action("Hide from users", "Users can no longer see or restore this version.", { hints }),
  },
  recalls: {
    hidden: (by, reason) => `Hidden from users by ${by}${reason ? `: ${reason}` : ""}`,
    progress: ({ done, total }) => `Erasing: ${done} of ${total} steps`,
    gone: "This file is no longer here. These versions of it are kept.",
  },
};
