"""Verbs of paramiko, one a line with its arguments behind tabs; the login comes from the environment. What most
programs leave as it is stays so: keys of ~/.ssh and of an agent are tried before the password.
"""

import os
import sys

import paramiko

client = paramiko.SSHClient()
client.load_host_keys(os.environ["KNOWN_HOSTS"])
proof = {"password": os.environ["PASSWORD"]} if "PASSWORD" in os.environ else {"key_filename": os.environ["KEY"]}
client.connect(os.environ["HOST"], int(os.environ["PORT"]), os.environ["NAME"], **proof)
with client, client.open_sftp() as sftp:
    verbs = {
        "put": sftp.put,
        "get": sftp.get,
        "make": sftp.mkdir,
        "rename": sftp.rename,
        "remove": sftp.remove,
        "unmake": sftp.rmdir,
        "names": lambda path: print("\n".join(sftp.listdir(path))),
    }
    for line in sys.stdin:
        verb, *paths = line.rstrip("\n").split("\t")
        verbs[verb](*paths)
