"""The three kinds of trouble: a Rejection is a value that `apply` gives; a RaftmftError is operating trouble and says
whether a retry is safe; an AssertionError is our own bug and stops the node.
"""


class RaftmftError(Exception):
    """Operating trouble. The text is one line that says what was wrong and what to do."""

    retry_is_safe = False


class NotApplied(RaftmftError):
    """The command was certainly not applied and never will be: safe to propose again."""

    retry_is_safe = True


class NoQuorum(NotApplied):
    """Not applied because no majority answered in time. SFTP and API texts contain "no quorum"."""


class OutcomeUnknown(RaftmftError):
    """The command may or may not have been applied: retry only with the same id, else report "outcome unknown"."""


class ConfigError(RaftmftError):
    """A setting, file or argument that a person must mend."""


class CorruptFile(RaftmftError):
    """A file on disk fails its checks. The text names the file; nothing was changed."""


class PromisesLost(CorruptFile):
    """What this member promised the others (votes, acknowledgements) is lost or damaged on its disk: it must never run
    again as who it was. `what`: which file, and why, without what to do about it.
    """

    def __init__(self, what: str) -> None:
        super().__init__(f"{what}; nothing was changed; have this member made anew from the others: "
                         "raftmft join --replace")
        self.what = what


class ProgramTooOld(RaftmftError):
    """The state is at a feature level that this program does not know: it must stop. Another version must be run."""


class MemberRemoved(RaftmftError):
    """This host's member was removed from its cluster, for good: to start it again is of no use."""


class NodeUnreachable(RaftmftError):
    """The node's admin socket or URL did not answer."""

    retry_is_safe = True
