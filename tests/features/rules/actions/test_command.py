"""Commands: only what the host allows, as another user, and nothing of them is left."""

from __future__ import annotations

import os
import shlex
from collections.abc import AsyncGenerator
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from raftmft.core.names import text_of
from raftmft.errors import ConfigError
from raftmft.features.rules.actions.base import ActionJob
from raftmft.node.egress import running
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import parse, render
from tests.support.cluster.harness import process_is_alive
from tests.support.rules.action_world import NAMES, checked, do, job

pytestmark = pytest.mark.slow


def allowed(name: bytes = b"a.csv", data: bytes = b"content", user: str = str(os.geteuid())) -> ActionJob:
    return job(name, data, commands=("/bin/",), command_user=user)


async def script(work: ActionJob, text: str, words: str = "") -> None:
    await do("command", work, run=f"/bin/sh -c {shlex.quote(text)} sh {words}")


async def test_a_program_gets_the_file_and_event_variables_but_not_the_nodes_environment(tmp_path: Path) -> None:
    await script(allowed(data=(data := os.urandom(3 << 20))), f"cat > {tmp_path}/in; env > {tmp_path}/env")
    env = (tmp_path / "env").read_text()
    assert (tmp_path / "in").read_bytes() == data and "PYTEST" not in env
    assert "RAFTMFT_EVENT_NAME=a.csv\n" in env and "RAFTMFT_IDEMPOTENCY_KEY=k-7\n" in env
    await script(allowed(data=data), "true")


@pytest.mark.parametrize("name", NAMES)
async def test_a_file_name_is_passed_as_one_argument_and_never_as_an_option(tmp_path: Path, name: bytes) -> None:
    await script(allowed(name), f'printf "%s\\n" "$@" > {tmp_path}/words', "{{ name }} --name={{name}}")
    text = text_of(name)
    assert (tmp_path / "words").read_text().splitlines() == ["./" * (text[0] == "-") + text, f"--name={text}"]


@pytest.mark.parametrize("commands", [(), ("/bin/tru",), ("/bin",), ("/",)])
async def test_a_program_that_the_host_does_not_allow_is_not_run(commands: tuple[str, ...]) -> None:
    with pytest.raises(Failed, match="does not allow.*raftmft.toml"):
        await do("command", job(commands=commands), run="/bin/true")


@pytest.mark.parametrize("run", ["", "true", "/bin/../bin/true", "/bin/{{name}}", "/bin/true '", "/bin/true {{no}}"])
def test_an_invalid_command_line_is_refused_when_the_rule_is_set(run: str) -> None:
    with pytest.raises(ValueError):
        checked("command", run=run)


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("echo a; echo why >&2; exit 3", "status 3: why"),
        ("exit 65", "status 65"),
        ("kill -9 $$", "signal 9"),
        ("yes", "more than 1 MiB"),
        ("yes >&2", "more than 1 MiB"),
    ],
)
async def test_a_failure_is_reported(text: str, told: str) -> None:
    with pytest.raises(Failed, match=told) as failure:
        await script(allowed(), text)
    assert failure.value.final == (text == "exit 65")


async def test_a_missing_program_is_reported() -> None:
    with pytest.raises(Failed, match="No such file"):
        await do("command", allowed(), run="/bin/there-is-none")


@pytest.mark.parametrize("end", ["wait", "exit"])
async def test_child_processes_are_killed_when_the_program_exits_or_is_cancelled(end: str) -> None:
    pids: list[int] = []

    async def hear(line: bytes) -> None:
        pids.extend(map(int, line.split()))
        if end == "wait":
            limit.cancel()

    with trio.fail_after(60):
        with trio.CancelScope() as limit:
            await running.run(["/bin/sh", "-c", f"trap '' TERM; sleep 120 & echo $$ $!; {end}"], sink=hear)
        while any(map(process_is_alive, pids)):
            await trio.sleep(0.01)
    assert len(pids) == 2


async def test_a_program_never_sees_end_of_file_on_incomplete_input(tmp_path: Path) -> None:
    async def torn() -> AsyncGenerator[bytes]:
        yield bytes(1 << 20)
        raise Failed("a chunk is away")

    with pytest.raises(Failed, match="a chunk is away"):
        await script(replace(allowed(), content=torn), f"cat > /dev/null; : > {tmp_path}/whole")
    assert not (tmp_path / "whole").exists()


async def test_a_program_runs_only_as_the_configured_user() -> None:
    with pytest.raises(Failed, match="nobody content" if os.geteuid() == 0 else "cannot switch to nobody"):
        await script(allowed(user="nobody"), "echo $(id -un) $(cat /dev/stdin); false")
    with pytest.raises(Failed, match="there-is-none"):
        await script(allowed(user="there-is-none"), "true")


async def test_an_unprivileged_node_starts_programs_through_systemd(
    nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def activate() -> None:
        with (await listener.accept())[0] as connection:
            await trio.run_process(running.SUPERVISOR, stdin=connection)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 123456)
    monkeypatch.setattr(running, "SUPERVISOR_SOCKET", "socket")
    with pytest.raises(Failed, match="systemctl enable --now raftmft-command.socket"):
        await script(work := job(commands=("/bin/sh",)), "true")
    with trio.socket.socket(trio.socket.AF_UNIX) as listener:
        await listener.bind("socket")
        listener.listen()
        nursery.start_soon(activate)
        await script(work, "grep content")


def test_allowed_commands_are_a_list_of_absolute_paths_in_the_host_settings() -> None:
    assert parse(render(allowed().settings), "f") == allowed().settings and "command" not in render(job().settings)
    for wrong in ('"/bin/true"', '["true"]', "[1]"):
        with pytest.raises(ConfigError, match="list of absolute paths"):
            parse(f"commands = {wrong}", "f")
