// The text of the pages for connections.

import { action, edit } from "../../shared/phrases.js";

const PATHS = "Without a path, or after /~/, the directory is relative to the login directory.";
const TRUST = {
  ca_certificate: "The only CAs to trust. Without a CA or a fingerprint, the system's CAs are trusted.",
  server_fingerprint: "Instead of a CA: the SHA-256 fingerprint of the server's certificate. The test shows it.",
};
const HINTS = {
  sftp: {
    server_url: `Example: sftp://acme@sftp.example.com:22/outbox. ${PATHS}`,
    host_key: "Its SHA256: fingerprint, public key or known_hosts line. If this is empty, the test shows the "
      + "fingerprint, and sends no password or key.",
    password: "Give a password, a private key, or both.", private_key: "In OpenSSH or PEM format.",
  },
  ftps: {
    server_url: `Example: ftps://acme@ftp.example.com/outbox. ${PATHS}`, password: "", ...TRUST,
    private_key: "The key of the client certificate, in PEM format.",
  },
  as2: {
    server_url: "Example: https://as2.example.com/receive.", ...TRUST,
    password: "For a Basic login. The URL must then name the user: https://USER@HOST/PATH.",
    private_key: "The key of the client certificate, in PEM format.",
    legacy_algorithms: "Old TLS versions and ciphers. Old AS2 algorithms are a setting of the partner.",
  },
  s3: { server_url: "Example: s3://bucket/prefix.", access_key: "", secret_key: "", ...TRUST },
  azure: { server_url: "Example: azure://account/container/prefix, or the container's URL without a SAS.", ...TRUST },
  directory: {
    server_url: "An absolute path, such as /mnt/nas/inbox. The setting directories in each host's raftmft.toml must "
      + "list the mount point, which must contain a file .raftmft-mount.",
    file_mode: "Default: 644. With 660, the group can also remove files from the directories that a push creates.",
  },
};
const TITLES = {
  sftp: "Add SFTP server", ftps: "Add FTPS server", s3: "Add S3 bucket", directory: "Add mounted directory",
  as2: "Add AS2 server", azure: "Add Azure container",
};
const TESTED = { tryFirst: "Test", tried: "Nothing has been saved yet." };
const STEPS = {
  resolve: "Resolve the host", connect: "Connect", handshake: "Handshake", verify: "Verify the server",
  login: "Log in", mount: "Check the mount", directory: "Find the directory", list: "List the directory",
  request: "Send a request", ids: "Check the AS2 IDs", mdn: "Verify the receipt", message: "Deliver a file",
};

export const TEXTS = {
  pages: { connections: "Connections", connection: "Connection" },
  about: { connections: "Partners' servers, buckets and mounted directories, for jobs and for rules that push files." },
  words: { untried: "not tried" },
  labels: {
    server_url: "URL", server_fingerprint: "Certificate fingerprint", implicit_tls: "Implicit TLS",
    own_certificate: "Client certificate", without_password: "Remove the stored password",
    without_key: "Remove the stored private key", used_by: "Used by", last_use: "Last use", trusts: "Trusts",
    stored_secrets: "Stored secrets", legacy_algorithms: "Allow legacy algorithms", file_mode: "Mode of new files",
    parallel_pushes: "Concurrent pushes", pause_for: "Duration", waiting_events: "Waiting events",
    held_events: "Held events", failed_events: "Failed events",
    paused_since: "Paused since", paused_until: "Paused until", down_since: "Down since", next_probe: "Next probe",
  },
  hints: {
    parallel_pushes: "The limit for the whole cluster. With 0, the rules decide.",
    pause_for: "Example: 4h. Leave empty to pause until you resume it.",
    legacy_algorithms: "Old ciphers, key exchanges, host keys and TLS versions. Current ones are still preferred.",
    implicit_tls: "Begin with TLS instead of AUTH TLS. Port 990 implies it.",
    own_certificate: "Only if the server asks for one. It needs the private key below.",
  },
  actions: {
    ...Object.fromEntries(Object.entries(HINTS).flatMap(([kind, hints]) => [
      [`${kind}ConnectionAdd`, action(TITLES[kind], "Rules and jobs refer to the connection by its name."
        + (kind === "directory" ? "" : " Its secrets are stored encrypted and never shown."),
      { submit: "Add", hints, ...TESTED })],
      [`${kind}ConnectionSet`, edit("The change applies to the next attempt of each push and job."
        + (kind === "directory" ? "" : " If you change the server, the user or what is trusted, enter the secrets "
          + "again."), { hints, ...TESTED })],
    ])),
    connectionTest: action("Test", "This member connects, verifies the server, logs in and lists the directory. "
      + "Nothing is written, so the permission to write is not tested. A mounted directory is tested from every "
      + "member."),
    connectionPause: action("Pause", "Events wait without using up their attempts, and jobs do not start. Transfers "
      + "and runs that have already begun are completed."),
    connectionResume: action("Resume", "The waiting events and the jobs that are due start immediately."),
    connectionRemove: action("Remove", "This is refused while a rule, a waiting event or a job uses the connection."),
  },
  connections: {
    none: ["No connections", "Add a partner's server, and then use it in a job or in a rule's push action."],
    untilResumed: "It is resumed",
    members: "Results of the members",
    unused: "Nothing", steps: "Steps of the test", step: STEPS, notTested: "The connection was not tested.",
    secret: {
      password: "password", key: "private key", key_passphrase: "passphrase", access_key: "access key",
      secret_key: "secret key", azure_secret: "Azure secret",
    },
    works: (member) => `The connection works from ${member}.`,
    incomplete: "The skipped steps were not checked, and may still fail.",
    fails: (member, step) => `The test from ${member} failed at “${STEPS[step]}”.`,
    compare: "Trust this fingerprint only if the server's operator confirms it:",
    compareAndEdit: "If the server's operator confirms this fingerprint, edit the connection and enter it:",
    trust: "Trust this fingerprint",
    warning: (line) => `Warning: ${line}.`,
    problem: (name, line) => `Connection ${name} cannot be used: ${line}.`,
    lastError: ({ purpose, member, error }) => `The last use (${purpose}, on ${member}) failed: ${error}`,
  },
};
