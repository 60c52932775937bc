"""The action `push`: the file goes to another SFTP server. SSH is spoken by a child process, sftp/ssh/pusher.py."""

from __future__ import annotations

import hashlib
import json
import os
import re
import sys
from collections.abc import AsyncGenerator
from contextlib import aclosing

from raftmft.core.names import bytes_of, text_of
from raftmft.node.actions import reach, running
from raftmft.node.actions.base import Facts, Failed, Job, Kind, Options, check_template, fill, is_yes

_PUSHER = (sys.executable, "-P", "-W", "ignore", "-m", "raftmft.sftp.ssh.pusher")
_PIN = re.compile(r"SHA256:[A-Za-z0-9+/]{43}|(?:ssh-ed25519|ssh-rsa|ecdsa-sha2-nistp\d+)[ \t]+AAAA[A-Za-z0-9+/]{64,}=*")


def _target(template: str, facts: Facts) -> bytes:
    """With the true bytes of names. Only {{path}}, {{file}} and {{before}} bring slashes, and no fact leads upward, to
    the root or to another's home.
    """
    names = {name: re.sub(r"[/\\]", "_", str(value)) for name, value in facts.items()}
    names |= {name: facts[name] for name in ("path", "file", "before", "name", "stem")}
    path = bytes_of(fill(template + "{{name}}" * template.endswith("/"), names, lambda text: text or "_"))
    steps = [step for step in path.replace(b"\\", b"_").split(b"/") if step]  # on Windows a backslash parts names
    if not steps or {b".", b".."} & set(steps):
        raise Failed(f"{text_of(path)} has a name that is only dots; change to=", final=True)
    return (b"/" if template.startswith("/") else b"./" * steps[0].startswith(b"~")) + b"/".join(steps)


def _check(options: Options) -> None:
    reach.server_of(options["server"], 22)
    is_yes(options, "overwrite")
    check_template(to := options["to"])
    if not to or "\\" in to or {".", ".."} & set(to.split("/")):
        raise ValueError("to is a path on the server like in/ or /in/{{date}}/{{name}}, without . or .. or backslashes")
    if not _PIN.search(options["host_key"]):
        raise ValueError("host_key is the server's public key, as ssh-keyscan prints it, or its SHA256: fingerprint")
    if not options["key"] and not options["password"]:
        raise ValueError("give key=@FILE or password=@FILE to log in with")
    if options["key"] and "PRIVATE KEY-----" not in options["key"]:
        raise ValueError("key is no private key in OpenSSH's format or PEM; give key=@FILE, the one without .pub")


def _describe(options: Options, facts: Facts) -> str:
    return f"push {facts['file']} to {text_of(_target(options['to'], facts))} at {options['user']}@{options['server']}"


async def _perform(options: Options, job: Job) -> None:
    host, port = reach.server_of(options["server"], 22)
    # A member takes up its own leftover, and never writes into the file of one that was wrongly held for dead.
    mark = hashlib.sha256(f"{job.key} {job.settings.name}".encode()).hexdigest()[:24]
    order = {"addresses": await reach.resolve(job.machine, job.settings, host, port), "port": port,
             "pins": _PIN.findall(options["host_key"]), "overwrite": is_yes(options, "overwrite"),
             "target": _target(options["to"], job.facts).hex(), "temporary": f".raftmft-{mark}.part",
             **{name: options[name].rstrip("\r\n") for name in ("user", "password", "key", "passphrase")}}

    async def pieces() -> AsyncGenerator[bytes, None]:
        yield json.dumps(order).encode() + b"\n"
        async with aclosing(job.content()) as content:
            async for piece in content:
                yield piece

    # asyncssh wants to know the local user's name, and in a container there may be none.
    env = {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)), "USER": "raftmft"}
    async with aclosing(pieces()) as stdin:
        ran = await running.run(_PUSHER, stdin, env=env)
    if ran.status:
        raise Failed(f"{options['server']}: {ran.last_line or f'the push ended with status {ran.status}'}")


KIND = Kind({"server": None, "user": None, "host_key": None, "key": "", "passphrase": "", "password": "",
             "to": "{{name}}", "overwrite": "no"}, _check, _describe, _perform,
            secrets=("key", "passphrase", "password"), timeout_s=600, needs_file=True)
