// The text of the frame and of lists.

import { number } from "../shared/format.js";
import { counted } from "../shared/phrases.js";

export const SHELL = {
  sections: {
    overview: "Overview", activity: "Transfers", accounts: "Users", logins: "Logins", storage: "Files",
    automation: "Automation", recovery: "Data protection", keys: "Expiry and keys", audit: "Audit log",
    cluster: "Cluster", settings: "Settings",
  },
  mainMenu: "Main menu", tabs: "Related pages", breadcrumbs: "Breadcrumbs",

  searchBox: {
    label: "Search the panel", placeholder: "Find a user, file, rule or setting", matches: "Matches",
    kinds: {
      user: "User", page: "Page", group: "Group", folder: "Shared folder", rule: "Rule", job: "Job", file: "File",
      connection: "Connection", expectation: "Expected file", option: "Setting", dir: "Directory", history: "History",
      "as2-partner": "AS2 partner", "as2-identity": "AS2 identity", action: "Action",
    },
    formerly: (name) => `formerly ${name}`, inHistory: (text) => `Search all transfers for “${text}”`,
    searching: "Searching…", nothing: "Nothing was found.", more: "There are more matches. Keep typing to narrow them.",
    skipsFiles: "Not all files were searched. Enter a full path, such as /USER/in/a.csv, or search all transfers.",
    failed: (reason) => `The results are incomplete: ${reason}`,
    /** Further words by which a page is found. */
    terms: {
      defaults: "2FA MFA TOTP two-factor recycle bin", admins: "single sign-on SSO OIDC roles helpdesk",
      retention: "legal hold write-once WORM keepers", bans: "unban blocked IP", mail: "SMTP email",
      audit: "syslog SIEM",
      hostkeys: "fingerprint known_hosts", held: "quarantine antivirus ICAP", documents: "YAML", backups: "restore",
    },
  },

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
    files: "Shared folders and home directories, with their trash and versions.",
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
    users: ["No users", "Add a user for each partner or program that transfers files."],
    groups: ["No groups", "Add a group to give several users the same folders and limits."],
    members: ["This group has no users", "Add users to give them the group's grants and limits."],
    folders: ["No shared folders", "Add a folder, and then grant it to users or groups."],
    grants: ["No grants", "To give a user or group access to a shared folder, add a grant on the folder's page."],
    keys: ["No public keys", "Add a key so that the user can log in without a password."],
    apiKeys: ["No API keys", "Create a key so that a program can use the HTTPS port without the password."],
    limits: ["No limits apply", "Edit the user or one of the user's groups to set limits."],
    authorities: ["No user CAs", "Add the public key of a CA to accept the OpenSSH certificates that it signs."],
    clientCas: ["No client CAs", "Add a CA to accept the FTPS client certificates that it issues."],
    directories: ["No LDAP directories", "Add a directory so that its users can log in with their existing accounts."],
    sessions: ["No clients are connected", "A session appears here as soon as a user logs in."],
    uploads: ["No uploads are in progress", "Completed uploads are on the Files page."],
    bans: ["No addresses are banned", "Brute-force protection bans addresses automatically. You can also ban one now."],
    attempts: ["No recent failed logins", "The audit log has the earlier ones."],
    audit: ["The audit log is empty", "Records appear here as soon as a user logs in."],
    directory: ["This directory is empty", "Files appear here when a user uploads them. Deleted files are in Trash."],
    chunks: ["No chunks", "The file is empty, so it has no content to store."],
    lacking: ["No missing copies are known", "Use Check all files to ask every member now."],
    trash: {
      on: ["The trash is empty", "Files that are deleted in this directory or below it appear here."],
      off: ["Deleted files are not kept here", "Set a trash period so that later deletions can be undone."],
    },
    versions: {
      on: ["No previous versions", "A version is kept each time the file is overwritten."],
      off: ["Versions are not kept here", "Set a number of versions to be able to undo later overwrites."],
    },
    policies: ["No retention policies", "Files stay until they are deleted. The default trash, if any, then keeps them."],
    holds: ["No legal holds", "Add a hold to prevent changes to the files below a path."],
    keepers: ["No keepers", "Set keepers before you add a legal hold or a write-once period."],
    requests: ["No requests", "A change that requires two keepers appears here until the second one approves it."],
    targets: "Add a directory, an S3 bucket, an Azure container or an SFTP server to start backing up.",
    snapshots: ["No snapshots", "Start the first backup now, or wait for the schedule."],
    jobs: ["No jobs", "Each backup, verification and prune appears here."],
    tokens: ["No API tokens", "Create a token for each script or monitoring system that uses the admin API."],
  },

  files: {
    top: "All files", homes: "Home directories", contents: "Contents", findPath: "Path contains",
    browse: "Browse files", version: (number) => `version ${number}`,
    asCopy: (number, path) => `version ${number}, as ${path}`,
    removedTree: "This user or folder was removed. To restore files, select them and enter a home or folder.",
    namesake: "A removed user or folder of this name has its own trash:",
    unlisted: (trees, size) => `Homes and folders without a policy: ${trees}, with ${size} in the trash.`,
  },
  showUsers: "Show users",
  mustEnroll: "Required, but not set up yet",
  credentials: ({ has_password, keys, has_totp, must_enroll, directory }) => [
    directory && "LDAP", has_password && "password", keys.length && counted(keys.length, "key"), has_totp && "TOTP",
    must_enroll && "TOTP not set up yet",
  ].filter(Boolean).join(", ") || "none",
  labels: {
    client: "Client", credentials: "Credentials", deleted: "Deleted", kept_since: "Replaced or deleted",
    kept_until: "Kept until",
    last_address: "Last address", last_login: "Last login", recovery_codes: "Recovery codes left",
  },
  words: { upload_failed: "upload failed", download_failed: "download failed", operation_failed: "operation failed" },

  lists: {
    filter: "Filter", filterOf: (label) => `Filter: ${label}`,
    count: (found, all) => (found === all ? counted(all, "row") : `${number(found)} of ${counted(all, "row")}`),
    noMatches: "No matches", changeSearch: "Change or clear the search to see more.",
    tooLongToSort: "This list is too long to be sorted by column.",
    newestFirst: "The newest records come first. To sort by column, narrow the search to one page.",
    selectAll: "Select all rows on this page", select: (about) => `Select ${about}`,
    selection: "Selected rows", selected: (count) => `${number(count)} selected`, clear: "Clear selection",
    bulk: (label, count) => `${label}: ${number(count)} selected`,
    confirmation: (label, count) => `${label.split(" ")[0].toLowerCase()} ${count}`,
    destructive: (count, all) =>
      `This has destructive effects for ${number(count)} of ${counted(all, "row")}. The list above describes them.`,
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
