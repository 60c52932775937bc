"""API keys, and how the sessions of the HTTPS port count toward limits, end, and keep their requests apart."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import EXPECTED_FILES
from raftmft.core.identity.api_keys import MAX_API_KEYS
from raftmft.core.outcome import Code
from tests.support.core.machine_world import World, path
from tests.support.core.tenant_world import Tenants, change

pytestmark = pytest.mark.slow

HASH = "0" * 64


class Site(Tenants):
    def __init__(self):
        super().__init__(":memory:")
        self.ok(c.Logout(self.ann, "closed"))
        self.ok(c.Logout(self.bob, "closed"))
        self.do("set group all", protocols="all")

    def attempt(self, source="", user="ann", address="192.0.2.1:5000", member="id-n1"):
        return c.ProtocolLogin(
            member,
            self.machine.members.epoch(member),
            user,
            address,
            source.replace(":", " ") if "link" in source else source.partition(":")[0] or "password",
            self.machine.users.get(user).credential,
            protocol="https",
            source=source,
        )

    def https(self, *arguments, **options):
        return self.ok(self.attempt(*arguments, **options))["session"]

    def key(self, name="job", user="ann", **options):
        return self.ok(c.ApiKeyAdd(user, name, HASH, **options))["id"]

    def live(self):
        return [session.id for session in self.machine.sessions.list()]


@pytest.fixture
def site():
    return Site()


def test_a_key_logs_in_without_a_second_factor_until_it_is_revoked(site):
    key = site.key()
    other = site.key("other")
    site.ok(c.UserTotp("ann", b"sealed"))
    assert site.refused(site.attempt()) == Code.INVALID, "a password still needs the code"
    session = site.https(f"api-key:{key}")
    kept = site.https(f"api-key:{other}")
    assert site.machine.audit.query(kind="login", limit=100)[-2]["target"] == f"api-key {key} (job)"
    assert site.machine.api_keys.get(key).used_ms
    assert site.refused(site.attempt(f"api-key:{key}", user="bob")) == Code.NOT_FOUND
    assert site.refused(c.ApiKeyRevoke("bob", key)) == Code.NOT_FOUND
    assert site.ok(c.ApiKeyRevoke("ann", key)) == {"sessions": [session]} and site.live() == [kept]
    assert site.refused(site.attempt(f"api-key:{key}")) == Code.NOT_FOUND


def test_keys_are_checked_and_bounded_and_expire(site):
    for name in ("", " a", "a\n", "a\u202eb", "a" * 65):
        assert site.refused(c.ApiKeyAdd("ann", name, HASH)) == Code.BAD_NAME
    assert site.refused(c.ApiKeyAdd("ann", "a", "secret")) == Code.INVALID
    assert site.refused(c.ApiKeyAdd("ann", "a", HASH, site.now_ms - 1)) == Code.INVALID
    key = site.key(expires_ms=site.now_ms + 5000)
    assert site.refused(c.ApiKeyAdd("ann", "job", HASH)) == Code.EXISTS
    site.https(f"api-key:{key}")
    site.now_ms += 5000
    site.ok(c.NoOp())
    assert site.refused(site.attempt(f"api-key:{key}")) == Code.INVALID
    for number in range(MAX_API_KEYS - 1):
        site.key(f"key {number}")
    assert site.refused(c.ApiKeyAdd("ann", "one more", HASH)) == Code.LIMIT


def test_keys_are_removed_with_their_user(site):
    site.key()
    site.ok(c.UserRemove("ann"))
    assert not site.machine.catalog.rows("SELECT * FROM api_keys")


def test_users_manage_only_their_own_keys_and_never_by_a_key(site):
    by_password = site.https()
    of_bob = site.key(user="bob")
    key = site.ok(c.OwnApiKeyAdd(by_password, "mine", HASH))["id"]
    assert (site.last()["user"], site.last()["session"]) == ("ann", by_password)
    for session in (site.https(f"api-key:{key}"), site.login("ann")):
        assert site.refused(c.OwnApiKeyAdd(session, "more", HASH)) == Code.PERMISSION
        assert site.refused(c.OwnApiKeyRevoke(session, key)) == Code.PERMISSION
    assert site.refused(c.OwnApiKeyRevoke(by_password, of_bob)) == Code.NOT_FOUND
    assert len(site.ok(c.OwnApiKeyRevoke(by_password, key))["sessions"]) == 1


def test_a_manager_reaches_only_the_keys_of_its_users(site):
    site.user("cy")
    site.ok(c.AdminTokenAdd("meg", "manager", HASH))
    site.do("set group all", managers=["token:meg"])
    site.key(actor="admin token meg")
    assert site.refused(c.ApiKeyAdd("cy", "job", HASH, actor="admin token meg")) == Code.NO_USER
    assert site.refused(c.ApiKeyRevoke("cy", site.key(user="cy"), "admin token meg")) == Code.NO_USER


@pytest.mark.parametrize(
    "command",
    [c.UserSet("ann", password_hash="new"), change("set user ann", password_hash="new"), c.UserTotp("ann", b"sealed")],
)
def test_a_new_password_or_second_factor_ends_only_the_sessions_that_cache_the_password(site, command):
    cached = site.https()
    others = [site.https(f"api-key:{site.key()}"), site.login("ann"), site.https(user="bob")]
    assert site.ok(command)["sessions"] == [cached] and site.live() == others


def test_below_level_11_a_new_password_has_the_same_outcome_as_before():
    world = World(":memory:")
    world.rise(EXPECTED_FILES)
    world.user()
    world.login()
    assert world.ok(c.UserSet("ann", password_hash="new")) == world.ok(c.UserTotp("ann", b"sealed")) == {}


@pytest.mark.parametrize("holder", ["user ann", "group all"])
def test_the_sessions_of_one_credential_and_host_count_once(site, holder):
    site.do(f"set {holder}", max_sessions=1)
    first = site.https()
    second = site.https(address="192.0.2.1:6000", member="id-n2")
    assert site.refused(site.attempt(address="192.0.2.11:5000")) == Code.LIMIT
    assert site.refused(site.attempt(f"api-key:{site.key()}")) == Code.LIMIT
    assert site.machine.sessions.reached_limit("ann")[1] == {"id-n1", "id-n2"}
    assert site.machine.sessions.pooled_under_limit("ann", None, "id-n2", 9) == [second]
    site.do(f"set {holder}", max_sessions=2)
    site.login("ann")
    assert site.machine.sessions.pooled_under_limit("ann", None, "id-n1", 9) == [first]


def test_a_visitor_of_a_link_is_not_taken_for_its_owner(site):
    site.machine.sessions.source_checks["link"] = lambda uid, link: None
    site.do("set user ann", max_sessions=1)
    site.ok(c.Guessed((("192.0.2.9:1", "ann"),)))
    last = site.machine.sessions.last_login(site.machine.users.get("ann").uid)
    site.https("link:1", address="192.0.2.9:1")
    assert site.machine.sessions.last_login(site.machine.users.get("ann").uid) == last
    assert site.machine.brute_force.attempts(9), "a link does not excuse guesses at the password"
    site.login("ann")
    site.https("link:1", address="192.0.2.10:1")
    site.ok(c.ConfigSet("limit.sessions", "3"))
    assert site.refused(site.attempt("link:1", address="192.0.2.11:1")) == Code.LIMIT


def test_a_request_neither_removes_nor_moves_the_unpublished_file_of_another(site):
    session = site.https()
    upload = site.begin(session, "a", truncate=True)["upload"]
    assert site.refused(c.Remove(session, path("a"))) == Code.NOT_FOUND
    assert site.refused(c.Rename(session, path("a"), path("b"), True)) == Code.NOT_FOUND
    site.publish(session, upload)
    assert site.names() == [b"a"]
