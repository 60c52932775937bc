"""The limits that protect the FTP ports. docs/reference/protocols.md lists those that clients meet."""

MAX_LINE_BYTES = 4096 + 256
"""A command with the longest path."""
MAX_COMMANDS_BEFORE_LOGIN = 32
MAX_PASSWORDS = 3
MAX_IDLE_COMMANDS = 1000
"""Limits consecutive commands that concern no file, such as NOOP, per `ProtocolTimings.ftp_idle_commands_period_s`."""
MAX_QUEUED_COMMANDS = 64
"""Limits the commands that wait for the end of a transfer."""
MAX_CLOSING = 8
"""Limits a session's data connections that are still open after their transfer's last reply."""
MAX_SOFTWARE_CHARS = 128
MAX_SORTED_NAMES = 100_000
MAX_SORTED_BYTES = 16 << 20
MAX_ALTERNATIVES = 32
"""Limits the patterns to which the braces of one pattern expand."""

HANDSHAKE_LIMIT_S = 30.0
"""For the TLS handshake of a data connection. That of the control connection counts toward the time to log in."""
HEALTH_CHECK_S = 10.0
"""A connection that ends without having sent anything is logged only if it has lasted this long."""
TLS_SESSION_S = 7 * 86400
"""How long data connections can resume a TLS session. It is the most that TLS 1.3 allows for a ticket."""
STALL_LIMIT_S = 300.0
"""How long a data connection may make no progress. It is the same as vsftpd's."""
LINGER_S = 2.0
"""How long input is discarded before a connection is closed, so that a client that is still sending gets the reply."""
