"""The exit codes of the `raftmft` command. docs/reference/exit-codes.md is generated from MEANINGS."""

from __future__ import annotations

SUCCESS = 0
FAILED = 1
USAGE = 2  # click's own code for usage errors
DEGRADED = 3
NO_QUORUM = 4
UNREACHABLE = 5
REMOVED = 6
INTERRUPTED = 130

MEANINGS = {
    SUCCESS: "The command succeeded.",
    FAILED: "The command failed, or a check that it ran found a problem.",
    USAGE: "The command line is invalid, for example because an option is unknown or a required argument is missing.",
    DEGRADED: "`raftmft status`: the cluster is degraded. `raftmft doctor`: there are warnings, but no problems.",
    NO_QUORUM: "The cluster has no quorum.",
    UNREACHABLE: "The node cannot be reached.",
    REMOVED: "`raftmft node`: this member was removed, or this host is a clone. Restarting does not help, unless it "
    "runs with `--auto`.",
    INTERRUPTED: "The command was interrupted by Ctrl-C, or a confirmation was declined.",
}
"""Exit code -> its meaning, in Markdown."""
