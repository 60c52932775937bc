"""Users with a group and a shared folder on a real cluster."""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack

import asyncssh

from raftmft.cli.common.client import Client

PASSWORD = "the right one"
REFUSALS = (asyncssh.Error, OSError)


class Partners:
    """Two users of one group with one folder at /s, all named after `name`."""

    def __init__(self, cluster, name):
        self.cluster = cluster
        self.name = name
        self.users = (name, f"{name}2")
        self.stack = AsyncExitStack()
        self.runner = asyncio.Runner()
        cluster.run("config", "set", "login.rate_per_address", "1000")
        self.ask(
            "POST",
            "apply",
            document={
                "folders": {name: {}},
                "groups": {name: {"grants": [{"folder": name, "at": "/s", "rights": "all"}]}},
            },
        )
        for user in self.users:
            self.ask("POST", "users", name=user, password=PASSWORD, groups=[name])

    def ask(self, method, route, node="n1", **body):
        client = Client(self.cluster.node(node)["data_dir"], None)
        return client.call(method, f"/api/v1/{route}", body or None)

    def set(self, kind, **limits):
        self.ask("PATCH", f"{kind}s/{self.name}", **limits)

    async def connect(self, node, user=None, password=PASSWORD, source="127.0.0.1"):
        host, port = self.cluster.node(node)["sftp"].rsplit(":", 1)
        return await self.stack.enter_async_context(
            asyncssh.connect(
                host,
                int(port),
                username=user or self.name,
                password=password,
                known_hosts=None,
                client_keys=None,
                config=None,
                preferred_auth="password",
                local_addr=(source, 0),
            )
        )

    def at_once(self, attempts):
        """What those gave that were not refused."""

        async def gather():
            return await asyncio.wait_for(asyncio.gather(*attempts, return_exceptions=True), 90)

        results = self.runner.run(gather())
        assert not [one for one in results if isinstance(one, Exception) and not isinstance(one, REFUSALS)]
        return [one for one in results if not isinstance(one, Exception)]

    def rush(self, users=None, nodes=None, **how):
        return self.at_once(
            [self.connect(node, user, **how) for node in nodes or self.cluster.names for user in users or self.users]
        )

    def puts(self, connections, pattern, size):
        """All files are open and written before any is closed."""

        async def write(number, connection):
            file = await (await connection.start_sftp_client()).open(pattern.format(number), "wb")
            await asyncio.gather(file.write(os.urandom(size)), return_exceptions=True)
            return file

        files = self.at_once([write(*one) for one in enumerate(connections)])
        return len(self.at_once([file.close() for file in files]))

    def sessions(self, node="n1"):
        return [one for one in self.ask("GET", "sessions", node)["sessions"] if one["user"] in self.users]

    def leave(self):
        self.runner.run(self.stack.aclose())
