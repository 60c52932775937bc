// The text of the controls in forms/.

import { listed } from "../shared/phrases.js";

export const FORMS = {
  hints: {
    key: "In OpenSSH, RFC 4716 (PuTTYgen) or PEM format.",
    keys: "One or more keys in OpenSSH, RFC 4716 (PuTTYgen) or PEM format.",
  },
  forms: {
    isStored: "A value is stored. Leave empty to keep it.",
    typeToSearch: "Type to search", suggestions: "Suggestions", noNames: "No matches.",
    moreNames: "There are more matches. Keep typing to narrow the list.",
    remove: (name) => `Remove ${name}`,
    chooseOne: "Select at least one option.",
    pasteOrChoose: "Paste the text, or choose a file", chooseFile: "Choose file",
    chooseFileFor: (label) => `Choose file: ${label}`,
    loaded: (names) => `Loaded ${listed(names)}.`,
    notText: "This is not a text file. Choose another file, or save this one as UTF-8.",
    tooLarge: (name, most) => `${name} is larger than ${most}. Choose another file.`,
    addMapping: "Add mapping", addSetting: "Add setting", setting: "Setting", ldapGroup: "LDAP group (DN)",
    claimValue: "Value of the claim",
    row: (list, number) => `${list}, row ${number}`, removeRow: "Remove",
    presets: {
      "read-only": "Can list and download files.",
      "drop-box": "Can upload new files, but cannot list, download or replace them.",
      "pick-up": "Can list and download files, and delete them afterward.",
      all: "Can do everything.",
      none: "Has no access. Use this to exclude a path from a broader grant.",
    },
    customRights: "A custom set of rights.",
    rights: {
      list: "See file names", read: "Download files", write: "Upload new files", overwrite: "Replace files",
      rename: "Rename and move", delete: "Delete files", mkdir: "Create directories", attributes: "Set times and modes",
    },
  },
};
