"""A program's S3 credentials are shared, renewed in time, and never repeated in an error."""

from __future__ import annotations

import json
import math
import os
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import astuple, dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.child import link
from raftmft.cli.backup.local_access import for_this_user
from raftmft.errors import RaftmftError
from raftmft.node.egress import credential_programs
from raftmft.node.egress.running import Ran, run_allowed
from raftmft.node.host.settings import Settings
from raftmft.outbound.buckets import credentials
from raftmft.outbound.push import bucket as pushing
from raftmft.repository.storage.base import StorageError
from raftmft.repository.storage.locations import StorageLocation, open_storage
from tests.support.partners.directories import on_minio
from tests.support.partners.pushing import Event
from tests.support.partners.temporary_keys import KeyProgram, assume_role
from tests.support.repository.proxy import FaultyProxy, s3_error

pytestmark = pytest.mark.slow

KEYS = {"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "sesame", "SessionToken": "sesame-token"}


@dataclass
class Clock:
    now_s: float

    def time(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock(int(time.time()))
    for module in (credentials, credential_programs):
        monkeypatch.setattr(module, "time", clock)
    return clock


def issuer(clock: Clock, lifetime_s: float) -> tuple[credential_programs.Program, Any]:
    """Returns a program whose access key is the number of its run, and its state."""
    state = SimpleNamespace(runs=0, status=0, hangs=False)

    async def run(_: Sequence[str]) -> Ran:
        state.runs += 1
        await trio.sleep(math.inf if state.hangs else 0)
        expiry = datetime.fromtimestamp(clock.now_s + lifetime_s, UTC).isoformat() if lifetime_s else None
        keys = KEYS | {"AccessKeyId": str(state.runs), "Expiration": expiry}
        return Ran(state.status, json.dumps(keys).encode(), b"")

    return credential_programs.Program("/bin/keys", run), state


@pytest.mark.parametrize(("lifetime_s", "kept_s"), [(3600, 2700), (900, 450), (43_200, 3600), (0, 3600)])
async def test_all_jobs_share_one_run_until_shortly_before_the_expiry(
    clock: Clock, lifetime_s: int, kept_s: int
) -> None:
    program, state = issuer(clock, lifetime_s)
    async with trio.open_nursery() as jobs:
        for _ in range(3):
            jobs.start_soon(program.get)
    clock.now_s += kept_s - 1
    assert ((await program.get()).until_s, state.runs) == (clock.now_s + 1, 1)
    clock.now_s += 1
    assert (await program.get()).access_key == "2"


async def test_valid_credentials_outlast_a_failing_program_which_is_not_run_for_each_job(clock: Clock) -> None:
    program, state = issuer(clock, 900)
    await program.get()
    state.status = 1
    clock.now_s += 800
    assert [(await program.get()).access_key for _ in range(2)] == ["1", "1"] and state.runs == 2
    clock.now_s += 100
    for _ in range(2):
        with pytest.raises(RaftmftError, match="exited with status 1"):
            await program.get()
    state.status = 0
    clock.now_s += credential_programs.MIN_PAUSE_S
    assert (await program.get()).access_key == "4"


async def test_a_hanging_renewal_delays_only_one_job_even_if_that_gives_up(
    clock: Clock, autojump_clock: object
) -> None:
    program, state = issuer(clock, 900)
    await program.get()
    state.hangs = True
    clock.now_s += 800
    async with trio.open_nursery() as first_job:
        first_job.start_soon(program.get)
        await trio.testing.wait_all_tasks_blocked()
        assert state.runs == 2
        with trio.fail_after(1):
            assert (await program.get()).access_key == "1"
        first_job.cancel_scope.cancel()
    assert ((await program.get()).access_key, state.runs) == ("1", 2)


async def test_refused_credentials_are_replaced_once(clock: Clock) -> None:
    program, _ = issuer(clock, 900)
    await program.get()
    clock.now_s += credential_programs.MIN_PAUSE_S
    assert [(await program.get(refused)).access_key for refused in ("1", "1", "2")] == ["2", "2", "2"]


@pytest.mark.parametrize(
    ("expiration", "until_s"),
    [
        ("2033-05-18T03:33:20Z", 2e9),
        ("2033-05-18t05:33:20.000000000+02:00", 2e9),
        ("2033-05-18 03:33:20", 2e9),
        ("2033-05-18T03:33:20UTC", 2e9),
        (None, math.inf),
    ],
)
def test_the_expiration_is_parsed_in_each_format(expiration: str | None, until_s: float) -> None:
    output = json.dumps(KEYS | {"Expiration": expiration, "AccountId": "1"}, indent=2).encode("utf-8-sig")
    assert astuple(credentials.parse(output)) == ("id", "sesame", "sesame-token", until_s)


@pytest.mark.parametrize(
    ("output", "message"),
    [
        ("", "nothing"),
        ("Welcome!\n" + json.dumps(KEYS), "other than one JSON object"),
        ({"Version": 2}, "Version"),
        ({"SecretAccessKey": None}, "no valid SecretAccessKey"),
        ({"SessionToken": "a\r\nb"}, "no valid SessionToken"),
        ({"Expiration": 2e9}, "Expiration that is not a time"),
        ({"Expiration": "2001-01-01T00:00:00Z"}, "have expired"),
    ],
)
async def test_wrong_output_is_described_but_not_repeated(output: Any, message: str) -> None:
    async def run(_: Sequence[str]) -> Ran:
        return Ran(0, (output if isinstance(output, str) else json.dumps(KEYS | output)).encode(), b"sesame")

    with pytest.raises(RaftmftError, match=f"^the credential process /bin/keys printed .*{message}") as error:
        await credential_programs.Program("/bin/keys --role a", run).get()
    assert "sesame" not in str(error.value)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo sesame; echo sesame >&2; exit 3", "exited with status 3"),
        ("yes sesame", "wrote more than 1 MiB"),
        ("sleep 600", "did not finish within"),
        ("", "does not allow this program; add commands ="),
    ],
)
async def test_a_program_that_misbehaves_gets_a_one_line_error(tmp_path: Path, script: str, message: str) -> None:
    (program := KeyProgram(tmp_path)).does(script)
    run = partial(run_allowed, Settings("a", "a", **(program.settings if script else {})))
    with pytest.raises(RaftmftError, match=f"^the credential process .*{message}") as error:
        await credential_programs.Program(program.command, run, limit_s=0.05 if "sleep" in script else 60).get()
    assert "sesame" not in str(error.value) and (script or not program.runs)


async def test_a_script_with_windows_line_ends_is_not_reported_as_missing(tmp_path: Path) -> None:
    (program := KeyProgram(tmp_path)).path.write_bytes(b"#!/bin/sh\r\n")
    with pytest.raises(RaftmftError, match="its interpreter is missing"):
        await credential_programs.allowed(Settings("a", "a", **program.settings), program.command).get()


def tokens_of(proxy: FaultyProxy, method: str) -> list[str]:
    return [request.headers["X-Amz-Security-Token"] for request in proxy.requests if request.method == method]


def test_credentials_are_renewed_in_the_middle_of_a_multipart_upload(
    s3_proxy: FaultyProxy, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    bucket = on_minio(s3_proxy.minio, s3_proxy.port)
    program = KeyProgram(tmp_path)
    first = program.prints(assume_role(s3_proxy.minio))
    second = assume_role(s3_proxy.minio)
    answers = credential_programs.answers(None, Settings("a", "a", **program.settings))
    monkeypatch.setattr(link, "ask", lambda question, *values: trio.run(answers[question], *values))
    monkeypatch.setattr(pushing, "MIN_PART_BYTES", 5 << 20)
    later_s = clock.now_s + 600

    def pass_time(_: str) -> None:
        if tokens_of(s3_proxy, "PUT"):
            program.prints(second)
            clock.now_s = later_s

    endpoint = replace(bucket.endpoint, user="", password="", credential_process=program.command)
    Event(endpoint, content := os.urandom(7 << 20), b"large", before_request=pass_time).push()
    assert tokens_of(s3_proxy, "PUT") == [first["SessionToken"], second["SessionToken"]] and program.runs == 2
    assert bucket.files() == {"large": content}


def test_a_backup_continues_with_new_credentials_after_a_refusal(
    s3_proxy: FaultyProxy, tmp_path: Path, clock: Clock
) -> None:
    program = KeyProgram(tmp_path)
    location = StorageLocation(s3_proxy.target().location.url, {"credential_process": program.command})
    program.prints(assume_role(s3_proxy.minio) | {"SessionToken": "revoked"})
    with closing(open_storage(for_this_user(location, "", ""))) as storage:
        with pytest.raises(StorageError, match="session token is invalid"):
            storage.put("config", b"x")
        keys = program.prints(assume_role(s3_proxy.minio))
        clock.now_s += credential_programs.MIN_PAUSE_S
        storage.put("config", b"x")
        assert storage.get("config") == b"x" and program.runs == 2
        s3_proxy.inject(s3_error(400, "Odd", f"{keys['SessionToken']} {keys['AccessKeyId']}"))
        with pytest.raises(StorageError, match=r"400 Odd \(\*\*\* \*\*\*\)"):
            storage.get("config")
