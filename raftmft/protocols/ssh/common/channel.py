"""The interface of an SSH channel towards SFTP and scp, which do not import asyncssh."""

from __future__ import annotations

from typing import Protocol


class Channel(Protocol):
    """The sending side and the flow control of a channel."""

    has_more_input: bool
    """Whether more input has arrived than `feed` is being given, so that replies are worth collecting."""
    expected_bytes: int
    """`feed` may set this to the size of the rest of a request, so that the worker is not woken for less."""

    def write(self, data: bytes) -> None:
        """Sends data, or buffers it until the window has space."""

    def write_stderr(self, data: bytes) -> None:
        """Sends a message for the user on standard error."""

    def pause_reading(self) -> None:
        """Stops calls of `feed`."""

    def resume_reading(self) -> None:
        """Resumes calls of `feed`."""

    def exit(self, exit_status: int) -> None:
        """Ends the channel."""

    def is_closing(self) -> bool:
        """Returns whether the channel is closed for writing."""
