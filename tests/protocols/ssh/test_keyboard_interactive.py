"""Keyboard-interactive at a worker: the prompts of each user, a key as only the first factor, and limited attempts."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import asyncssh
import pytest

from raftmft.protocols.ssh.keyboard_interactive import KeyboardInteractive
from raftmft.protocols.ssh.server import MAX_PASSWORDS, SshServer
from tests.support.worker.fake_node import FakeNode

pytestmark = pytest.mark.slow

ASKED = {"Password: ": False, "One-time code: ": False}
"""The prompts, and whether what is typed may be seen."""


class Person(asyncssh.SSHClient):
    """Answers what is asked: `answers` in turn. `asked` remembers the prompts."""

    def __init__(self, *answers: str) -> None:
        self.answers = list(answers)
        self.asked = list[str]()

    def kbdint_auth_requested(self) -> str | None:
        return "" if self.answers else None

    def kbdint_challenge_received(self, name: str, instructions: str, lang: str, prompts: Any) -> list[str] | None:
        for prompt, echo in prompts:
            assert ASKED[prompt] == echo
            self.asked.append(prompt.strip(": "))
        return [self.answers.pop(0) for _ in prompts] if len(self.answers) >= len(prompts) else None


def connect(node: FakeNode, person: Person, **options: Any) -> bool:
    """Whether the person gets in, by keyboard-interactive unless `options` say more."""

    async def main() -> bool:
        try:
            connection = await node.connect(client_factory=lambda: person, **{"client_keys": None, **options})
        except asyncssh.PermissionDenied, asyncssh.DisconnectError:
            return False
        connection.close()
        return True

    return asyncio.run(main())


def test_a_password_is_enough_where_nobody_needs_codes(own_node: FakeNode) -> None:
    assert connect(own_node, person := Person("anna-secret")) and person.asked == ["Password"]
    assert not connect(own_node, person := Person("wrong")) and set(person.asked) == {"Password"}
    assert own_node.ops("auth.login")[0].proof.method == "password"


def test_a_code_is_asked_for_after_the_password_and_after_every_wrong_one(own_node: FakeNode) -> None:
    own_node.codes["anna"] = "123456"
    assert connect(own_node, person := Person("anna-secret", "123456"))
    assert person.asked == ["Password", "One-time code"]
    assert connect(own_node, person := Person("bert-secret"), username="bert") and person.asked == ["Password"]
    for user, password, code in (
        ("anna", "anna-secret", "0"),
        ("anna", "wrong", "123456"),
        ("bert", "wrong", "123456"),
        ("nobody", "anna-secret", "123456"),
    ):
        person = Person(password, code)
        assert not connect(own_node, person, username=user)
        assert person.asked[:2] == ["Password", "One-time code"], user


def test_a_key_login_of_an_enrolled_user_also_needs_a_code(own_node: FakeNode) -> None:
    own_node.codes["anna"] = "123456"
    key = {"client_keys": [own_node.key]}
    assert connect(own_node, person := Person("123456"), **key) and person.asked == ["One-time code"]
    assert own_node.ops("auth.login")[-1].proof.method == "publickey"
    assert not connect(own_node, Person("654321"), **key)
    assert not connect(own_node, Person(), **key), "the key alone"
    told = own_node.sftp("pwd", "-v", check=False).stderr.decode()
    assert 'using "publickey" with partial success' in told, told
    assert not connect(own_node, Person(), password="anna-secret", **key), "nor with the password behind it"
    assert connect(own_node, Person(), username="bert", **key)


@pytest.mark.parametrize("answers", [("wrong",), ("wrong", "0")])
def test_attempts_per_connection_are_limited(own_node: FakeNode, answers: tuple[str, ...]) -> None:
    own_node.codes["bert"] = "123456"
    assert not connect(own_node, Person(*(answers * 50)))
    assert len(own_node.ops("auth.check")) <= MAX_PASSWORDS


def test_an_unanswered_prompt_counts_as_a_failed_attempt() -> None:
    """A client may ask to begin again instead of answering, and so never hear of a failure."""
    server = SshServer(SimpleNamespace(), SimpleNamespace())  # type: ignore[arg-type]
    begun = [bool(server.get_kbdint_challenge("anna", "", "")) for _ in range(MAX_PASSWORDS + 2)]
    assert begun == [True] * MAX_PASSWORDS + [False] * 2


def test_an_unsolicited_response_is_refused() -> None:
    async def nobody(*_: Any) -> Any:
        raise AssertionError("asked the node")

    async def main() -> None:
        dialogue = KeyboardInteractive(nobody, nobody)
        assert await dialogue.answered(["anna-secret"]) is False
        dialogue.begin()
        assert await dialogue.answered(["anna-secret", "123456"]) is False
        assert await dialogue.answered(["anna-secret"]) is False

    asyncio.run(main())
