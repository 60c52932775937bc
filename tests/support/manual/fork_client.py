"""Stands in for `raftmft` in a shell: hands the command to the server of forking.py, and exits with its code."""

import json
import os
import socket
import sys

with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
    connection.connect(os.environ["FORK_SOCKET"])
    request = (sys.argv[1:], dict(os.environ), os.getcwd(), os.umask(0))
    socket.send_fds(connection, [json.dumps(request).encode()], [0, 1, 2])
    sys.exit(int(connection.recv(16)))
