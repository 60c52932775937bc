"""Users' sign-ins to the web client, their bindings to an identity provider, and what they may change themselves."""

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.credentials.totp import NOT_ENROLLED, STEP_MS
from raftmft.core.outcome import Code
from raftmft.core.web_accounts.self_service import RECENT_MS
from raftmft.core.web_accounts.sign_ins import LONGEST_MS, MAX_SIGN_INS
from tests.support.core.machine_world import key_line
from tests.support.core.tenant_world import Tenants, change

pytestmark = [pytest.mark.slow, pytest.mark.contract(9)]

ADDRESS = "192.0.2.1:5000"
ISSUER = "https://id.example"
IDLE_MS = 1800_000


class Accounts(Tenants):
    """ann and bob may use HTTPS, and ann has a password."""

    def __init__(self, file):
        super().__init__(file)
        self.do("set group all", protocols="sftp,https")
        self.do("set user ann", password_hash="old")

    def _login(self, user, method):
        return "id-n1", self.machine.members.epoch("id-n1"), user, ADDRESS, method, self.credential(user)

    def credential(self, user="ann"):
        return self.machine.users.get(user).credential

    def signing_in(self, ticket, user="ann", step=0, subject=""):
        provider = self.machine.user_sign_ins.provider.get().since if subject else 0
        return c.UserSignIn(*self._login(user, "oidc" if subject else "password"), step, ticket, provider, subject)

    def logging_in(self, source, user="ann"):
        return c.ProtocolLogin(*self._login(user, "password"), protocol="https", source=source)

    def browser(self, ticket="t", user="ann", **more):
        """Signs in, and returns a session of that sign-in."""
        number = self.ok(self.signing_in(ticket, user, **more))["id"]
        return self.ok(self.logging_in(f"sign-in:{number}", user))["session"]

    def is_in(self, ticket="t"):
        return self.machine.user_sign_ins.find(ticket, self.now_ms) is not None

    def step(self):
        return self.now_ms // STEP_MS

    def keys(self):
        return [(key.sources, key.expires_ms) for key in self.machine.users.keys("ann")]


@pytest.fixture(scope="module")
def template():
    return Accounts(":memory:")


@pytest.fixture
def w(template):
    return template.copied(":memory:")


@pytest.mark.parametrize(
    "command",
    [
        c.UserSignOut("t"),
        c.UserSet("ann", "new"),
        c.UserSet("ann", enabled=False),
        c.UserRemove("ann"),
        c.UserTotp("ann", b"seed"),
        change("set user ann", password_hash="new"),
        change("set user ann", enabled=False),
        change("set user ann", must_change_password=True),
        change("set user ann", directory="corp"),
    ],
)
def test_a_sign_in_ends_with_its_sessions_and_does_not_return(w, command):
    session = w.browser()
    other = w.browser("of bob", "bob")
    source = w.machine.user_sign_ins.of_session(session).source
    assert session in w.ok(command)["sessions"]
    assert w.machine.sessions.get(session) is None and w.machine.sessions.get(other) and w.is_in("of bob")
    if w.machine.users.get("ann") is None:
        w.do("add user ann", groups=["all"])
    w.do("set user ann", enabled=True)
    assert not w.is_in() and w.refused(w.logging_in(source)) == Code.PERMISSION


def test_a_sign_in_outlives_other_changes_and_serves_only_its_user(w):
    source = w.machine.user_sign_ins.of_session(w.browser()).source
    w.ok(c.UserKeyAdd("ann", key_line()))
    w.do("set user ann", quota_bytes=5, enabled=True, must_change_password=False)
    w.ok(c.MemberBoot("id-n1", b"restarted", "1.0", w.machine.settings.level))
    assert w.is_in() and w.ok(w.logging_in(source))
    assert w.refused(w.logging_in(source, "bob")) == Code.PERMISSION


def test_killing_a_session_signs_its_browser_out(w):
    session = w.browser()
    _ = w.browser("elsewhere")
    second = w.ok(w.logging_in(w.machine.user_sign_ins.of_session(session).source))["session"]
    assert w.ok(c.SessionKill(session))["sessions"] == [second] and not w.is_in() and w.is_in("elsewhere")


def test_idle_time_counts_from_the_last_session_and_the_lifetime_is_absolute(w):
    session = w.browser()
    endless = w.browser("endless")
    source = w.machine.user_sign_ins.of_session(session).source
    w.now_ms += 2 * IDLE_MS
    assert w.is_in()
    w.ok(c.Logout(session))
    w.now_ms += IDLE_MS - 1
    assert w.is_in()
    w.now_ms += 1
    assert not w.is_in() and w.refused(w.logging_in(source)) == Code.PERMISSION
    assert w.ok(c.UserSignInsExpire())["sessions"] == []
    w.now_ms += LONGEST_MS - 3 * IDLE_MS
    assert not w.is_in("endless") and w.ok(c.UserSignInsExpire())["sessions"] == [endless]
    assert w.machine.user_sign_ins.next_expiry_ms(0) is None


def test_exceeding_the_sign_in_limit_ends_the_oldest_sign_in(w):
    oldest = w.browser("0")
    ended = [w.ok(w.signing_in(str(number)))["sessions"] for number in range(1, MAX_SIGN_INS + 1)]
    assert ended == [[]] * (MAX_SIGN_INS - 1) + [[oldest]] and not w.is_in("0") and w.is_in("1")


@pytest.mark.parametrize(
    "command",
    [
        change("set user ann", protocols="sftp"),
        change("set user ann", networks="10.0.0.0/8"),
        change("set user ann", expires="2001-01-01T00:00:00Z"),
        c.UserSet("ann", enabled=False),
        c.BanAdd("192.0.2.0/24", 0, ""),
        c.UserTotp("ann", b"seed"),
    ],
)
def test_a_sign_in_is_refused_where_a_login_would_be(w, command):
    w.ok(command)
    assert w.refused(w.signing_in("t"))


def test_a_one_time_code_signs_in_once(w):
    w.ok(c.UserTotp("ann", b"seed"))
    w.browser(step=w.step())
    assert w.refused(w.signing_in("again", step=w.step())) == Code.CONFLICT


def test_an_identity_and_a_user_are_bound_to_each_other_until_unbound(w):
    w.ok(c.UserProviderSet(ISSUER, "client", b"", "openid", "name"))
    session = w.browser(subject="1")
    _ = w.browser("by password")
    assert w.refused(w.signing_in("x", subject="2")) == Code.PERMISSION  # someone else has got ann's name
    assert w.refused(w.signing_in("x", "bob", subject="1")) == Code.PERMISSION  # ann has got bob's name
    assert w.ok(c.UserUnbind("ann"))["sessions"] == [session] and w.is_in("by password")
    assert w.refused(c.UserUnbind("ann")) == Code.NOT_FOUND
    session = w.browser(subject="2")
    begun = w.signing_in("late", subject="2")

    assert w.ok(c.UserProviderSet("https://other.example", "client", b"", "openid", "name"))["sessions"] == [session]
    assert w.refused(begun) == Code.CONFLICT and w.is_in("by password")
    assert w.refused(w.signing_in("x", subject="2")) == Code.PERMISSION  # the same subject of another issuer
    w.ok(c.AdminTokenAdd("m", "manager", "0" * 64))
    assert w.refused(c.UserUnbind("ann", "admin token m")) == Code.NO_USER
    w.ok(c.UserRemove("ann"))
    assert w.machine.user_sign_ins.provider.bindings() == []


def changes(w, session):
    return [
        c.OwnKeyAdd(session, key_line(7)),
        c.OwnTotpSet(session, b"seed", w.step()),
        c.OwnApiKeyAdd(session, "new", "1" * 64),
    ]


def test_changes_need_a_recent_authentication_and_self_service(w):
    session = w.browser()
    w.now_ms += RECENT_MS + 1
    assert {w.refused(command) for command in changes(w, session)} == {Code.STALE_CREDENTIAL}
    assert w.refused(c.UserConfirm(session, w.credential() - 1)) == Code.CONFLICT
    w.ok(c.UserConfirm(session, w.credential()))
    w.ok(c.ConfigSet("https.self_service", "off"))
    new_password = c.OwnPasswordSet(session, w.credential(), "new", "next")
    assert {w.refused(command) for command in (new_password, *changes(w, session))} == {Code.PERMISSION}
    w.ok(c.ConfigSet("https.self_service", "on"))
    for command in changes(w, session):
        w.ok(command)
        assert w.last()["user"] == "ann"


def test_neither_an_api_key_nor_an_ssh_session_changes_credentials(w):
    key = w.ok(c.ApiKeyAdd("ann", "k", "0" * 64))["id"]
    for session in (w.ok(w.logging_in(f"api-key:{key}"))["session"], w.ann):
        commands = (c.OwnPasswordSet(session, w.credential(), "new", "next"), *changes(w, session))
        assert {w.refused(command) for command in commands} == {Code.PERMISSION}


def test_a_password_change_ends_all_sign_ins_and_issues_a_new_one(w):
    sessions = [w.browser(), w.browser("stolen"), w.ok(w.logging_in(""))["session"]]
    assert sorted(w.ok(c.OwnPasswordSet(sessions[0], w.credential(), "new", "next"))["sessions"]) == sessions
    assert [w.is_in(ticket) for ticket in ("t", "stolen", "next")] == [False, False, True]
    assert w.machine.users.get("ann").password_hash == "new" and w.machine.sessions.get(w.ann)


def test_users_cannot_set_a_first_password_or_change_credentials_that_a_directory_manages(w):
    assert w.refused(c.OwnPasswordSet(w.browser("b", "bob"), w.credential("bob"), "new", "next")) == Code.PERMISSION
    w.do("set user ann", directory="corp")
    session = w.browser()
    assert w.refused(c.OwnPasswordSet(session, w.credential(), "new", "next")) == Code.PERMISSION
    assert w.refused(c.OwnKeyAdd(session, key_line())) == Code.PERMISSION


def test_removing_and_adding_a_key_does_not_lift_restrictions_set_by_an_administrator(w):
    session = w.browser()
    fingerprint = w.ok(c.UserKeyAdd("ann", f'from="10.0.0.0/8",expiry-time="20231115Z" {key_line()}'))["fingerprint"]
    restricted = w.keys()
    assert w.refused(c.OwnKeyAdd(session, key_line())) == Code.EXISTS
    for spelling in (key_line(comment="other"), f'from="*",expiry-time="20990101Z" {key_line()}'):
        w.ok(c.OwnKeyRemove(session, fingerprint))
        w.ok(c.OwnKeyAdd(session, spelling))
        assert w.keys() == restricted
    w.ok(c.OwnKeyRemove(session, fingerprint))
    w.now_ms = restricted[0][1]
    w.ok(c.UserConfirm(session, w.credential()))
    assert w.refused(c.OwnKeyAdd(session, key_line())) == Code.PERMISSION


def test_users_lift_only_their_own_restrictions(w):
    session = w.browser()
    fingerprint = w.ok(c.OwnKeyAdd(session, f'from="10.0.0.0/8" {key_line()}'))["fingerprint"]
    w.ok(c.OwnKeyRemove(session, fingerprint))
    w.ok(c.OwnKeyAdd(session, key_line()))
    assert w.keys() == [((), 0)]
    w.do("set user ann", keys=[f'from="192.0.2.0/24" {key_line()}'])
    w.ok(c.OwnKeyRemove(session, fingerprint))
    w.ok(c.OwnKeyAdd(session, key_line()))
    assert w.keys() == [(("192.0.2.0/24",), 0)]


def test_a_required_second_factor_can_be_replaced_but_not_removed(w):
    session = w.browser()
    other = w.browser("other")
    assert w.ok(c.OwnTotpSet(session, b"own", w.step()))["sessions"] == [other] and w.is_in()
    assert w.refused(w.signing_in("replayed", step=w.step())) == Code.CONFLICT
    w.ok(c.OwnTotpSet(session, b""))
    w.ok(c.OwnTotpSet(session, b"own", w.step()))
    w.ok(c.UserTotp("ann", b"required"))
    session = w.browser("later", step=w.step() + 1)
    w.ok(c.OwnTotpSet(session, b"new phone", w.step()))
    assert w.refused(c.OwnTotpSet(session, b"")) == Code.PERMISSION


HASHES = tuple(f"{number:064x}" for number in range(10))


def enrolling(w, ticket="t", sealed=b"seed"):
    return c.UserEnroll(*w._login("ann", "password"), 0, ticket, 0, "", sealed, w.step(), HASHES)


def recovery_step(w, position=0):
    return -w.machine.totp.recovery.number_of("ann", HASHES[position])


@pytest.mark.parametrize(
    "command",
    [
        change("set group all", totp_required=True),
        change("join user ann", group="strict"),
        change("set user ann", groups=["all", "strict"]),
    ],
)
def test_a_required_second_factor_ends_sign_ins_and_admits_only_api_keys_until_the_member_enrolls(w, command):
    w.do("add group strict", totp_required=True)
    w.ok(c.UserTotp("bob", b"seed"))
    browser = w.browser()
    basic = w.ok(w.logging_in(""))["session"]
    enrolled = w.browser("of bob", "bob", step=w.step())
    key = w.ok(c.ApiKeyAdd("ann", "job", HASHES[0]))["id"]
    assert sorted(w.ok(command)["sessions"]) == [browser, basic] and not w.is_in()
    assert w.machine.sessions.get(w.ann) and w.machine.sessions.get(enrolled)
    for login in (w.signing_in("t"), w.logging_in(""), c.Login(*w._login("ann", "password"))):
        assert w.apply(login).rejection.text == NOT_ENROLLED
    w.ok(w.logging_in(f"api-key:{key}"))
    w.ok(enrolling(w))
    assert w.is_in() and w.refused(w.signing_in("again", step=w.step())) == Code.CONFLICT


def test_an_enrollment_replaces_no_second_factor(w):
    assert w.refused(enrolling(w)) == Code.STALE_CREDENTIAL, "no group requires one"
    w.do("set group all", totp_required=True)
    first = enrolling(w)
    second = enrolling(w, "other", b"other")
    w.ok(first)
    assert w.refused(second) == Code.STALE_CREDENTIAL and w.refused(enrolling(w, "other", b"other")) == Code.INVALID
    assert w.machine.totp.get("ann").sealed == b"seed" and not w.is_in("other")


def test_a_member_may_replace_the_second_factor_and_remove_it_only_after_leaving(w):
    w.do("set group all", totp_required=True)
    session = w.ok(w.logging_in(f"sign-in:{w.ok(enrolling(w))['id']}"))["session"]
    assert w.refused(c.OwnTotpSet(session, b"")) == Code.PERMISSION
    w.ok(c.OwnTotpSet(session, b"new", w.step()))
    assert not recovery_step(w)
    w.do("set group all", totp_required=False)
    w.ok(c.OwnTotpSet(session, b""))
    assert w.refused(c.OwnRecoveryCodesSet(session, HASHES)) == Code.NOT_FOUND


def test_a_recovery_code_works_once_for_its_user_and_not_after_it_was_replaced(w):
    w.do("set group all", totp_required=True)
    w.ok(enrolling(w))
    w.ok(c.UserTotp("bob", b"seed"))
    first = recovery_step(w)
    second = recovery_step(w, 1)
    assert w.refused(w.signing_in("of bob", "bob", step=first)) == Code.CONFLICT
    session = w.browser("first", step=first)
    assert "user totp recovery code used ann: 9 left" in [one["target"] for one in w.machine.audit.query(kind="admin")]
    assert w.refused(w.signing_in("again", step=first)) == Code.CONFLICT
    w.ok(c.OwnRecoveryCodesSet(session, HASHES))
    assert w.refused(w.signing_in("second", step=second)) == Code.CONFLICT
    w.now_ms += RECENT_MS + 1000
    assert w.refused(c.OwnRecoveryCodesSet(session, HASHES)) == Code.STALE_CREDENTIAL


@pytest.mark.parametrize(
    ("command", "left"),
    [
        (c.UserTotp("ann", b""), 0),
        (c.UserTotp("ann", b"other"), 0),
        (c.UserRemove("ann"), 0),
        (c.UserTotp("ann", b"seed"), 10),
        (c.UserSet("ann", "new"), 10),
    ],
)
def test_recovery_codes_last_as_long_as_their_seed(w, command, left):
    w.do("set group all", totp_required=True)
    w.ok(enrolling(w))
    uid = w.machine.users.get("ann").uid
    w.ok(command)
    assert w.machine.totp.recovery.count(uid) == left


def test_the_cluster_requires_a_factor_from_present_and_future_users_unless_they_are_exempt(w):
    w.do("set user bob", totp_exempt=True)
    session = w.browser()
    _ = w.browser("of bob", "bob")
    assert w.ok(c.ConfigSet("login.totp_required", "on"))["sessions"] == [session]
    assert w.refused(w.signing_in("again")) == Code.PERMISSION and w.is_in("of bob")
    assert w.apply(w.signing_in("again")).rejection.text.startswith("the cluster requires")
    w.ok(c.UserAdd("cy"))
    w.do("set group all", totp_required=True, totp_exempt=True)
    assert list(map(w.machine.totp.requirement, ("ann", "bob", "cy", "nobody"))) == ["group all", "", "cluster", ""]


@pytest.mark.parametrize(
    "ending",
    [
        change("set group robots", totp_exempt=False),
        change("remove group robots"),
        change("leave user ann", group="robots"),
    ],
)
def test_the_end_of_an_exemption_signs_the_user_out(w, ending):
    w.ok(c.ConfigSet("login.totp_required", "on"))
    w.do("add group robots", totp_exempt=True)
    w.do("join user ann", group="robots")
    session = w.browser()
    assert w.ok(ending)["sessions"] == [session] and not w.is_in()


@pytest.mark.parametrize("holder", ["user ann", "group all"])
def test_self_service_can_be_turned_off_for_a_user_or_group(w, holder):
    session = w.browser()
    w.do(f"set {holder}", self_service_off=True)
    commands = (
        c.OwnKeyAdd(session, key_line(1)),
        c.OwnTotpSet(session, b"seed", w.step()),
        c.OwnPasswordSet(session, w.credential(), "new", "ticket"),
    )
    assert all("self-service is turned off" in w.apply(command).rejection.text for command in commands)
    assert w.machine.self_service.is_on_for("bob") == (holder == "user ann")
