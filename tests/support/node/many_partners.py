"""The configuration of a site in which every partner has one item of each kind. The benchmark `partners` shares it."""

import base64
import socket
from contextlib import contextmanager
from hashlib import sha256

SECRETS = {"env:PASSWORD": "secret"}


@contextmanager
def idle_server():
    """Yields the address of a server that never answers, for items that are configured but do not run."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


def name_of(number):
    return f"p{number:05}"


def key_of(number):
    blob = b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + sha256(b"%d" % number).digest()
    return f"ssh-ed25519 {base64.b64encode(blob).decode()}"


def document(numbers, server, schedule):
    """Returns a document for `apply`. All connections and webhooks lead to `server`, an address with a port.

    Each partner has a rule on uploads, and one of five other kinds of rule.
    """
    sections = {
        "options": {"rules.allowed_hosts": server},
        "folders": {"shared": {}},
        "groups": {"everyone": {"grants": [{"folder": "shared", "rights": "all", "subdirectory": "{user}"}]}},
    }
    hook = [f"webhook url=http://{server}/"]
    for number in numbers:
        name = name_of(number)
        other_rules = [
            {"schedule": schedule, "actions": hook},
            {"on": ["inspect"], "folders": [name], "names": "*.exe", "actions": [f"icap url=icap://{server}/scan"]},
            {"on": ["quota"], "groups": [name], "actions": hook},
            {"on": ["expiry", "login-refused"], "users": [name], "actions": hook},
            {"on": ["upload"], "folders": ["shared"], "names": f"{name}-*", "actions": [f"push connection={name}"]},
        ]
        for section, items in {
            "folders": {name: {"quota_bytes": "1GiB"}},
            "groups": {name: {"managers": [f"token:{name}"], "grants": [{"folder": name, "rights": "all"}]}},
            "users": {name: {"keys": [key_of(number)], "groups": [name, "everyone"], "upload_rate": "100MiB"}},
            "connections": {name: {"url": f"ftpes://{name}@{server}/", "password": {"env": "PASSWORD"}}},
            "jobs": {name: {"connection": name, "user": name, "to": f"/{name}", "schedule": schedule}},
            "rules": {
                name: {"on": ["upload"], "users": [name], "names": "*.csv", "actions": [f"copy to=/:{name}/"]},
                f"{name}-other": other_rules[number % len(other_rules)],
            },
            "expectations": {name: {"folder": "/:shared", "names": f"{name}.*", "schedule": schedule}},
            "retention": {f"/:{name}": {"trash_s": "7d"}},
            "bans": {f"198.18.{number >> 8}.{number & 255}": {}},
        }.items():
            sections.setdefault(section, {}).update(items)
    return sections
