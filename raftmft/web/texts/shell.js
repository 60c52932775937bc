// The text of the frame and of lists.

import { number } from "../format.js";
import { counted } from "../phrases.js";

export const SHELL = {
  sections: {
    activity: "Activity", accounts: "Users and access", storage: "Storage", automation: "Automation",
    cluster: "System", administration: "Administration",
  },
  mainMenu: "Main menu", breadcrumbs: "Breadcrumbs",

  /** The line below each page's title. */
  about: {
    cluster: "The health, members and load of the cluster.",
    sessions: "The clients that are connected now.",
    audit: "A tamper-evident record of every login, file operation and administrative change.",
    users: "The accounts that partners and programs log in with.",
    groups: "A group gives its users the same folders and limits.",
    directories: "LDAP and Active Directory servers whose users can log in.",
    authorities: "Certificate authorities whose OpenSSH certificates users can log in with.",
    bans: "Addresses that cannot connect, and recent failed logins.",
    folders: "Folders that you can grant to several users and groups.",
    files: "Browse shared folders and home directories, and restore deleted files and previous versions.",
    uploads: "The files that clients are uploading now.",
    health: "Files with missing copies, and the periodic verification of each disk.",
    retention: "How long files, versions and trash are kept, and which files must not change.",
    rules: "What happens automatically after an upload or another trigger.",
    events: "Each run of a rule, with its result.",
    held: "Uploads that stay unpublished until they pass inspection.",
    options: "Settings that apply to the whole cluster.",
    documents: "Manage the configuration as a document.",
    hostkeys: "The SSH keys that identify the cluster to its clients.",
    certificates: "The TLS certificates that members use to authenticate each other.",
    admins: "The accounts that can sign in to this panel.",
    tokens: "Credentials for programs that use the admin API.",
    backups: "Scheduled, encrypted backups of the files and the configuration.",
  },

  /** The title and the advice of each empty list. */
  empty: {
    tokens: ["No API tokens", "Create a token for each script or monitoring system that uses the admin API."],
  },

  lists: {
    filter: "Filter", filterOf: (label) => `Filter: ${label}`,
    count: (found, all) => (found === all ? counted(all, "row") : `${number(found)} of ${counted(all, "row")}`),
    noMatches: "No matches", changeSearch: "Change or clear the search to see more.",
    tooLongToSort: "This list has several pages, so it cannot be sorted by column.",
    selectAll: "Select all rows on this page", select: (about) => `Select ${about}`,
    selection: "Selected rows", selected: (count) => `${number(count)} selected`, clear: "Clear selection",
    bulk: (label, count) => `${label}: ${number(count)} selected`,
    confirmation: (label, count) => `${label.split(" ")[0].toLowerCase()} ${count}`,
    commands: "Command lines", stop: "Stop",
    progress: (tried, failed, all) =>
      `${number(tried - failed)} of ${number(all)} done${failed ? `, ${number(failed)} failed` : ""}.`,
    timeRange: "Time range",
    ranges: {
      "": "Any time", "1h": "Last hour", "24h": "Last 24 hours", today: "Today", yesterday: "Yesterday",
      "7d": "Last 7 days", "30d": "Last 30 days", custom: "Custom",
    },
  },
};
