"""One-time codes at a member: the RFC's test values, adding and removing seeds, and refusals that reveal nothing."""

from __future__ import annotations

import base64
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit

import pytest
from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP

from raftmft.cluster.certificates import SealBroken, seal, unseal
from raftmft.core import commands as c
from raftmft.core.identity.credentials.totp import MAX_TRIES, STEP_MS
from raftmft.features.accounts.api.totp import TotpApi
from raftmft.node.api.operations import VIEWER
from raftmft.node.auth import logins, totp
from raftmft.node.auth.logins import Logins, hash_password
from raftmft.node.auth.totp import seed_of, step_of
from raftmft.node.keys.vault import VAULT, resealed
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.wire.worker.logins import Verdict
from tests.support.node.api_world import NOW_MS, Client, World, bearer

pytestmark = pytest.mark.slow

OLD = bytes(32)
NEW = b"n" * 32
RFC_SEED = b"12345678901234567890"
RFC_SECRET = "gezd gnbv gy3t qojq GEZD GNBV GY3T QOJQ\n"
RFC_CODES = (
    (59, "287082"),
    (1111111109, "081804"),
    (1111111111, "050471"),
    (1234567890, "005924"),
    (2000000000, "279037"),
    (20000000000, "353130"),
)
"""RFC 6238, appendix B, SHA-1: the last six of its eight digits."""
NOW = NOW_MS // STEP_MS
ADDRESS = "192.0.2.7:1"
HASH = hash_password("right")


def code_of(seed: bytes, step: int) -> str:
    """What an authenticator app shows in this half minute."""
    return TOTP(seed, 6, SHA1(), 30).generate(30 * step).decode()


class Member:
    """One member's logins on a state of its own. ann and bob have the password "right", ann needs codes."""

    def __init__(self, folder: Path) -> None:
        self.world = World(folder)
        self.key = OLD
        self.logins = Logins(self.world.state, self.world, "id-n1", lambda: self.key)  # type: ignore[arg-type]
        self.world.ok(c.MemberBoot("id-n1", b"nonce", "1"))
        for name in ("ann", "bob"):
            self.world.ok(c.UserAdd(name, HASH))

    async def codes_on(self) -> None:
        """For ann, with the RFC's seed."""
        answer = await self.logins.codes.enable("ann", RFC_SECRET, "root")
        assert answer["secret"] == base64.b32encode(RFC_SEED).decode()

    async def refused(self, user: str, credential: int, code: str | None) -> str:
        """The one line that anybody is told."""
        with pytest.raises(Rejected) as refusal:
            await self.logins.login(user, ADDRESS, "publickey", credential, code=code)
        return str(refusal.value)

    async def reasons(self) -> set[str]:
        """Why logins were refused, as the audit log has it."""
        await self.logins.finish()
        return {record["outcome"] for record in self.world.machine.audit.query(kind="login_refused")}


@pytest.fixture
def member(tmp_path: Path) -> Member:
    return Member(tmp_path)


@pytest.fixture(scope="module")
def codes() -> dict[int, str]:
    """The RFC seed's codes around the present, by how many steps they are ahead."""
    return {ahead: code_of(RFC_SEED, NOW + ahead) for ahead in (-2, -1, 0, 1, 2)}


@pytest.mark.parametrize(("time_s", "code"), RFC_CODES)
def test_codes_match_the_rfc_test_vectors(time_s: int, code: str) -> None:
    step = time_s // 30
    assert [step_of(RFC_SEED, code, step + late) for late in (-2, -1, 0, 1, 2)] == [0, step, step, step, 0]
    assert step_of(RFC_SEED, code[:5] + str((int(code[5]) + 1) % 10), step) == 0


def test_seeds_are_accepted_in_common_notations() -> None:
    assert seed_of(RFC_SECRET) == seed_of("GEZDGNBV-GY3TQOJQ-GEZDGNBV-GY3TQOJQ") == RFC_SEED
    assert seed_of(base64.b32encode(b"x" * 16).decode()) == seed_of(base64.b32encode(b"x" * 16).decode()[:26])
    for wrong in ("", "18", "\u00e9", "A" * 8, "A" * 200, "otpauth://totp/x"):
        with pytest.raises(BadRequest, match="a seed for one-time codes"):
            seed_of(wrong)


def test_seeds_are_read_from_otpauth_uris_with_supported_parameters() -> None:
    secret = "".join(RFC_SECRET.split())
    plain = f"otpauth://totp/files:ann?secret={secret}&issuer=files"
    for text in (
        plain,
        f"{plain}&algorithm=sha1&digits=6&period=30\n",
        f"'{plain}'\n{secret}\n",
        totp.uri("my files", "ann", secret),
    ):
        assert seed_of(text) == RFC_SEED
    for other in ("algorithm=SHA256", "digits=8", "period=60"):
        with pytest.raises(BadRequest, match="unsupported parameters"):
            seed_of(f"{plain}&{other}")
    with pytest.raises(BadRequest, match="unsupported parameters"):
        seed_of(plain.replace("totp", "hotp"))


async def test_a_code_is_required_after_the_first_factor_and_works_only_once(
    member: Member, codes: dict[int, str]
) -> None:
    await member.codes_on()
    row = member.world.machine.users.get("ann")
    assert row is not None
    assert "wrong" in await member.refused("ann", row.credential, codes[-2])
    assert "wrong" in await member.refused("ann", row.credential, codes[2])
    value = await member.logins.login(
        "ann", ADDRESS, "publickey", row.credential, code=f"{codes[0][:3]} {codes[0][3:]}"
    )
    assert member.world.machine.sessions.get(value["session"])
    assert member.world.machine.audit.query(kind="login")[-1]["target"] == "publickey+totp"
    assert "used before" in await member.refused("ann", row.credential, codes[0])
    assert "used before" in await member.refused("ann", row.credential, codes[-1])
    assert await member.refused("ann", row.credential, None), "without a code"
    assert await member.reasons() == {"wrong one-time code, 2 times", "one-time code used before, 2 times", "invalid"}


async def test_clients_that_know_only_passwords_append_the_code(member: Member, codes: dict[int, str]) -> None:
    assert await member.logins.password("ann", "right", ADDRESS)
    await member.codes_on()
    for wrong in ("right", "right000000", f"wrong{codes[0]}", codes[0], ""):
        with pytest.raises(Rejected, match="wrong"):
            await member.logins.password("ann", wrong, ADDRESS)
    assert await member.logins.password("ann", f"right{codes[0]}", ADDRESS)
    assert await member.logins.password("bob", "right", ADDRESS), "who needs none gives none"


async def test_the_code_prompt_does_not_reveal_whether_the_password_was_correct(
    member: Member, codes: dict[int, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    check = member.logins.check
    assert await check("ann", "wrong", ADDRESS) == Verdict(0, False), "nobody needs codes yet"
    await member.codes_on()
    row = member.world.machine.users.get("ann")
    assert row is not None
    assert await check("ann", "right", ADDRESS) == Verdict(row.credential, True)
    assert await check("bob", "right", ADDRESS) == Verdict(1, False)
    verified: list[str] = []
    verify = logins.verify
    monkeypatch.setattr(logins, "verify", lambda stored, given: (verified.append(stored), verify(stored, given))[1])
    ways = []
    for user, password in (("ann", "right"), ("ann", "wrong"), ("bob", "wrong"), ("nobody", "right")):
        member.world.commands.clear()
        checked = await check(user, password, ADDRESS)
        assert checked.needs_code
        await member.refused(user, checked.credential, "000000")
        with pytest.raises(Rejected):
            await member.logins.password(user, f"{password}000000", ADDRESS)
        ways.append([type(command) for command in member.world.commands])
    assert ways == [[c.TotpTry, c.TotpTry]] * 4, "each is committed once, whoever asks"
    assert len(verified) == 8, "one hash for each password"


async def test_only_well_formed_codes_after_a_valid_first_factor_use_up_attempts(
    member: Member, codes: dict[int, str]
) -> None:
    await member.codes_on()
    row = member.world.machine.users.get("ann")
    assert row is not None
    for _ in range(2 * MAX_TRIES):
        await member.refused("ann", 0, "000000")
        await member.refused("ann", row.credential, "12345")
    for _ in range(MAX_TRIES):
        assert await member.refused("ann", row.credential, "000000") == "wrong one-time code"
    assert "too many" in await member.refused("ann", row.credential, codes[0]), "a right one is not looked at either"


async def test_seeds_outlive_the_cluster_key_and_are_sealed_with_the_newest(
    member: Member, codes: dict[int, str]
) -> None:
    await member.codes_on()
    machine = member.world.machine
    stolen = machine.settings.sealed_vault
    member.world.ok(c.KeyRotate("", "k1", b"h", b"c", 0, sealed_vault=resealed(OLD, NEW, stolen)))
    member.key = NEW
    assert await member.logins.password("ann", f"right{codes[0]}", ADDRESS)
    await member.logins.codes.enable("bob", None, "root")
    row = machine.totp.get("bob")
    assert row is not None
    first, second = (unseal(NEW, VAULT, machine.settings.sealed_vault)[at : at + 32] for at in (32, 64))
    assert first == unseal(OLD, VAULT, stolen)[32:]  # after the marker
    assert len(unseal(second, "totp bob", row.sealed[2:])) == totp.SEED_BYTES
    with pytest.raises(SealBroken):
        unseal(first, "totp bob", row.sealed[2:])
    member.world.ok(c.KeyRotate("k1", "k2", b"h", b"c", 0, sealed_vault=seal(OLD, VAULT, bytes(32))))
    member.key = OLD
    with pytest.raises(Rejected):  # a vault that does not open them: as after a restore without a key export
        await member.logins.password("ann", f"right{codes[1]}", ADDRESS)
    assert "the seed of its one-time codes cannot be opened" in await member.reasons()


async def test_the_api_returns_a_seed_once(member: Member) -> None:
    client = Client(TotpApi(member.world.machine, member.logins.codes).operations())
    answer = await client.do("POST", "/api/v1/users/ann/totp", {})
    uri = urlsplit(answer["uri"])
    assert (uri.scheme, uri.netloc, unquote(uri.path)) == ("otpauth", "totp", "/test:ann")
    assert parse_qs(uri.query) == {
        "secret": [answer["secret"]],
        "issuer": ["test"],
        "algorithm": ["SHA1"],
        "digits": ["6"],
        "period": ["30"],
    }
    assert len(seed_of(answer["secret"])) == totp.SEED_BYTES
    again = await client.do("POST", "/api/v1/users/ann/totp", {})
    assert again["secret"] != answer["secret"]
    state = Path(member.world.machine.path)
    stored = b"".join(path.read_bytes() for path in state.parent.iterdir())
    assert seed_of(again["secret"]) not in stored and again["secret"].encode() not in stored
    assert await client.do("DELETE", "/api/v1/users/ann/totp") == {}
    assert member.world.machine.totp.get("ann") is None
    assert (await client.refused("POST", "/api/v1/users/nobody/totp", {}))[0] == 404
    assert (await client.refused("POST", "/api/v1/users/ann/totp", {"secret": "?"}))[0] == 400
    viewer = Client(TotpApi(member.world.machine, member.logins.codes).operations(), bearer(VIEWER))
    viewer.token = "secret"
    assert (await viewer.refused("POST", "/api/v1/users/ann/totp", {}))[0] == 403
