"""Stands in for `raftmft` in a shell: hands the command to the server of forking.py, and exits with its code.

It uses only built-in modules, because importing `json`, `os` and `socket` would more than double its run time.
"""

import _socket
import marshal
import posix
import sys

connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
connection.connect(posix.environ[b"FORK_SOCKET"])
request = (sys.argv[1:], posix.environ, posix.getcwd(), posix.umask(0))
streams = b"".join(fd.to_bytes(4, sys.byteorder) for fd in (0, 1, 2))
connection.sendmsg([marshal.dumps(request)], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, streams)])
sys.exit(int(connection.recv(16)))
