"""A state machine whose ACME attempts run against Pebble."""

from __future__ import annotations

import base64
import json
import os
from dataclasses import replace
from types import SimpleNamespace

import trio

from raftmft.core import commands as c
from raftmft.core.acme.state import EAB_KEY, AcmeState
from raftmft.core.levels import CURRENT
from raftmft.errors import RaftmftError
from raftmft.features.acme import model
from raftmft.features.acme.attempt import OrderAttempt
from raftmft.features.acme.health import health_of
from raftmft.features.acme.progress import OrderProgress
from raftmft.node.egress.http import Answer
from raftmft.node.host.clock import now_ms
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.listener.https_certificate import CertificateSource
from raftmft.node.runtime.jobs import Assignment
from tests.support.https.pebble import EAB_KEY as HMAC_KEY
from tests.support.https.pebble import EAB_KID
from tests.support.node.document_world import Cluster


def refusal(status, problem, **headers):
    """Returns a CA's error response."""
    return Answer(status, headers, json.dumps({"type": f"urn:ietf:params:acme:error:{problem}"}).encode())


def decoded(text):
    """Returns a part of a signed request."""
    return json.loads(base64.urlsafe_b64decode(text + "==") or "{}")


class Member(Cluster):
    """Also stands in for the node of an attempt."""

    def __init__(self, folder, ca, port, level=CURRENT.newest):
        super().__init__(folder, level)
        self.now_ms = now_ms()  # only now, so that first_raise.py sees the same state in each test
        self.ok(c.ConfigSet("rules.allowed_hosts", ca.server))
        self.ca, self.port, self.epoch, self.ports = ca, port, self, SimpleNamespace(urls=dict)
        self.settings = Settings(
            "n1", "n1", https_port=port.port, commands=(str(ca.dns_program),), command_user=str(os.geteuid())
        )
        self.driver = SimpleNamespace(cluster_time_ms=lambda: self.now_ms)
        self.failover = self
        self.answers = True
        self.successor = ""
        self.local_failures = []
        self.requests = []
        self.instead = lambda url, fields: None  # which may answer in place of Pebble
        self.quirks = {}  # in sequence: a part of a URL, and the fields that are replaced in its next response

    @property
    def acme(self):
        return AcmeState.read(self.machine.settings)

    async def value(self, command, **_):
        value = await super().value(command)
        self.port.challenges = {name: bytes.fromhex(digest) for name, digest in self.acme.challenges if self.answers}
        return value

    async def succeeded(self, service):
        pass

    async def failed(self, service, error, work):
        self.local_failures.append(service.name)
        return self.successor

    def sent_to(self, part):
        """The fields of the requests whose URL has this part, except those with a rejected nonce."""
        return [fields for url, fields in self.requests if part in url]

    async def enable(self, *names, **fields):
        spec = model.changed(
            {},
            {
                "names": sorted(names),
                "directory": self.ca.directory,
                "agree_terms": True,
                "ca": self.ca.ca_file.read_text(),
                "eab_kid": EAB_KID,
                "key_type": "ecdsa",
                "dns_wait_s": 0,
                **fields,
            },
        )
        self.ok(
            c.AcmeSet(
                json.dumps(spec), await self.vault.seal(EAB_KEY, model.read_eab_key(HMAC_KEY, {"eab_kid": EAB_KID}))
            )
        )

    async def order(self, dies_after=None):
        """Runs the next attempt, and returns the problem. It stops dead after a request whose URL has `dies_after`."""
        job = self.acme.job
        self.ok(c.AcmeAssign(self.acme.last_job + (not job), job.attempt + 1 if job else 1, "id-n1"))
        attempt = OrderAttempt(self, Assignment(*self.acme.job), OrderProgress())
        error = None
        send = attempt._egress.send

        async def send_and_die(method, url, headers, body):
            fields = decoded(json.loads(body)["payload"]) if body else {}
            answer = self.instead(url, fields) or await send(method, url, headers, body)
            if b"badNonce" not in answer.body:
                self.requests.append((url, fields))
            if dies_after and dies_after in url and answer.status < 300:
                scope.cancel()
                await trio.lowlevel.checkpoint()
            if answer.status < 300 and (part := next(iter(self.quirks), None)) and part in url:
                return replace(answer, body=json.dumps(json.loads(answer.body) | self.quirks.pop(part)).encode())
            return answer

        attempt._egress.send = send_and_die
        with trio.CancelScope() as scope:
            try:
                await attempt.perform()
            except RaftmftError as failure:
                error = failure
            self.ok(await attempt.conclude(error))
        return health_of(self.acme, False, self.now_ms).problem

    def served(self):
        source = CertificateSource(self.settings, DataDir(self.files))
        source.read_acme(self.machine.settings, self.vault)
        source.refresh([], None)
        return source.current
