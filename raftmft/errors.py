"""The exceptions for operational failures.

There are three kinds of error. A Rejection is a value that `apply` returns for a wrong request. A RaftmftError is an
operational failure, and its docstring says if a retry is safe. Any other exception is a bug. It stops the node,
unless it occurs in a job or in a task that can be restarted (node/runtime/tasks.py).
"""


class RaftmftError(Exception):
    """An operational failure. The message is one line that names the cause and the next step."""


class NotApplied(RaftmftError):
    """The command was certainly not applied and never will be, so it is safe to propose it again."""


class NoQuorum(NotApplied):
    """The command was not applied because no majority answered in time. SFTP and API errors contain "no quorum"."""


class Overloaded(NotApplied):
    """A login got no place in the login queue. This says nothing about its credentials, and a retry is safe."""

    TEXT = "too many clients are logging in: try again in a moment"

    def __init__(self, text: str = TEXT) -> None:
        super().__init__(text)


class OutcomeUnknown(RaftmftError):
    """The command may or may not have been applied. Retry only with the same id, or report "outcome unknown"."""


class ConfigError(RaftmftError):
    """A setting, file or argument is wrong, and an administrator must correct it."""


class CorruptFile(RaftmftError):
    """A file on disk fails its checks. The message names the file. Nothing was changed."""


class PromisesLost(CorruptFile):
    """This member's Raft state (votes and acknowledged entries) is lost or damaged, so it must rejoin with a new
    identity. `what` names the file and the damage, without the next step.
    """

    def __init__(self, what: str) -> None:
        super().__init__(
            f"{what}; nothing was changed; rebuild this member from the other members with raftmft join --replace"
        )
        self.what = what


class ProgramTooOld(RaftmftError):
    """The state has a feature level that this program does not support. The node must stop and be upgraded."""


class MemberRemoved(RaftmftError):
    """This host's member was permanently removed from its cluster, so restarting it does not help."""


class MemberCloned(MemberRemoved):
    """Another host has continued as this host's member, so restarting this copy does not help."""

    def __init__(self) -> None:
        super().__init__(
            "this data directory is a clone of a member that another host runs; to add this host, empty "
            "the directory and run raftmft join; to replace the other host, stop it and run raftmft join "
            "--replace here"
        )


class NodeUnreachable(RaftmftError):
    """The node's admin socket or URL did not answer. A retry is safe."""


def first_exception(error: BaseException) -> BaseException:
    """Returns the first exception within nested exception groups, or `error` itself if it is not a group."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
