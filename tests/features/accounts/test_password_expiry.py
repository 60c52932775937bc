"""The maximum age of passwords: when one expires, who is warned, and what its user can still do."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.password_ages import max_age_days
from raftmft.core.levels import CURRENT, RELEASE_0_5
from raftmft.core.options import PASSWORD_AGE_KEY
from raftmft.core.validity import DAY_MS
from raftmft.core.web_accounts import password_reviews
from raftmft.features.accounts import password_expiry
from raftmft.features.accounts.login_check.verdicts import login_problem
from raftmft.node.api.expiries import ExpirySearch
from raftmft.node.auth.logins import hash_password
from raftmft.node.config.view import open_view
from raftmft.wire.worker.accounts import SignInByPassword
from raftmft.wire.worker.password_links import PasswordChosen, RedeemPasswordLink
from tests.support.accounts.password_links import OLD_HASH, Site
from tests.support.core.tenant_world import Tenants, change
from tests.support.node.api_world import MEMBERS
from tests.support.node.document_world import Cluster
from tests.support.one_time_codes import code

pytestmark = pytest.mark.slow

ADDRESS = "192.0.2.7:1"
NEW = "a much better one"
AGE = "password_max_age_days"
EXEMPT = "password_age_exempt"


class Aging(Site):
    """ann's password was set on day 0."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch, level: int = CURRENT.newest) -> None:
        super().__init__(folder, level)
        self.start_ms = self.now_ms
        self.reviewer = password_expiry.PasswordReviewer(self.state, self, "id-n1")
        monkeypatch.setattr(password_expiry, "now_ms", lambda: self.now_ms)

    def limit(self, days: int) -> None:
        self.ok(c.ConfigSet(PASSWORD_AGE_KEY, str(days)))

    async def on(self, *days: float) -> None:
        """Lets the leader look at the passwords on each of these days."""
        for day in days:
            self.now_ms = self.start_ms + int(day * DAY_MS)
            await self.reviewer.review()

    def expiry(self, user: str = "ann") -> tuple[float, bool]:
        """The day of the expiry, and whether it has happened."""
        password = self.machine.password_ages.of(user)
        return (password.expires_ms(self.now_ms) - self.start_ms) / DAY_MS, password.is_expired

    def subjects(self) -> list[str]:
        return [self.letter(message).subject.rpartition("Acme ")[2] for message in self.waiting()]

    async def expire(self) -> None:
        self.limit(90)
        await self.on(76, 87, 90)
        assert self.expiry() == (90, True)


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Aging:
    return Aging(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("own", "groups", "expected"),
    [
        ({}, [], 90),
        ({}, [{AGE: 30}, {AGE: 60}, {}], 30),
        ({}, [{AGE: 365}], 90),
        ({}, [{EXEMPT: True}], 0),
        ({}, [{EXEMPT: True, AGE: 365}], 365),
        ({}, [{EXEMPT: True}, {AGE: 30}], 30),
        ({EXEMPT: True}, [{AGE: 30}], 0),
        ({"directory": "ad"}, [{AGE: 30}], 0),
    ],
)
def test_the_shortest_maximum_applies_unless_the_user_is_exempt(own: dict, groups: list, expected: int) -> None:
    assert max_age_days(own, groups, 90) == expected


async def test_each_stage_is_mailed_once_and_an_idle_cluster_commits_nothing(site: Aging) -> None:
    await site.on(1)
    site.limit(90)
    applied = site.machine.applied
    await site.on(2, 75)
    assert site.machine.applied == applied and site.expiry() == (90, False)
    for day, subject in ((76, "expires soon"), (87, "expires soon"), (90, "has expired")):
        last = site.machine.settings.get("last_event", 0)
        await site.on(day, day + 0.5)
        site.ok(c.PasswordsReview(("ann", "ann", "unknown"), "id-n2"))  # as from a new leader
        assert site.subjects() == [subject] and site.machine.settings.get("last_event", 0) == last + 1
        assert site.expiry() == (90, day == 90)
    site.change("set", "user", "ann", password_hash=hash_password(NEW))
    assert site.expiry() == (180.5, False) and not site.waiting()


@pytest.mark.parametrize("cause", ["switched on", "shortened", "joined", "exemption ended", "clock jumped"])
async def test_a_password_that_is_suddenly_too_old_lasts_fourteen_more_days(site: Aging, cause: str) -> None:
    site.change("add", "group", "staff", **{AGE: 30})
    site.change("set", "user", "ann", **{EXEMPT: cause == "exemption ended"})
    site.limit({"switched on": 0, "shortened": 365, "joined": 0}.get(cause, 30))
    await site.on(1 if cause == "clock jumped" else 200)
    if cause == "joined":
        site.change("join", "user", "ann", group="staff")
    else:
        site.limit(30)
        site.change("set", "user", "ann", **{EXEMPT: False})
    await site.on(200, 211, 213.9)
    assert site.expiry() == (214, False)
    await site.on(214)
    assert site.expiry() == (214, True)


async def test_an_outage_leaves_three_days_and_a_restore_fourteen(site: Aging) -> None:
    site.limit(90)
    await site.on(76, 100)
    assert site.expiry() == (103, False)
    site.ok(c.ClusterPause("backup", "snapshot", 1, 1))
    await site.on(200, 300)
    assert site.ok(c.PasswordsReview(("ann",), "id-n1")) == {"postponed": True}
    site.ok(c.ClusterResume())
    await site.on(301)
    assert site.expiry() == (315, False)


async def test_a_corrected_clock_undoes_what_a_wrong_one_has_done(site: Aging) -> None:
    site.limit(90)
    await site.on(1000, 1011, 1014)
    site.change("add", "user", "bob", password_hash=OLD_HASH)
    assert site.expiry()[1]
    await site.on(5, 6)
    assert (site.expiry(), site.expiry("bob")) == ((90, False), (95, False)) and not site.waiting()
    await site.on(-1000, 7)
    assert site.expiry() == (90, False)


async def test_a_longer_maximum_or_an_exemption_helps_at_once(site: Aging) -> None:
    await site.expire()
    site.limit(120)
    assert site.expiry() == (120, False)
    site.limit(90)
    site.change("set", "user", "ann", **{EXEMPT: True})
    assert not site.machine.password_ages.expired("ann")
    await site.on(91)
    assert not site.waiting()


@pytest.mark.parametrize(("days", "day"), [(0, 95), (95, 91)])
async def test_a_password_that_was_valid_again_gets_a_new_notice(site: Aging, days: int, day: int) -> None:
    await site.expire()
    site.limit(days)
    await site.on(91)
    site.limit(days or 90)
    await site.on(95, 96)
    assert site.expiry() == (day + 14, False) and site.subjects() == ["expires soon"]


async def test_an_expiry_that_a_wrong_clock_has_announced_is_not_kept(site: Aging) -> None:
    site.limit(90)
    await site.on(1000, 100)
    assert site.expiry() == (114, False)


async def test_a_restore_renews_the_notice_but_not_an_expired_password(site: Aging) -> None:
    await site.on(10)
    site.change("set", "user", "newcomer", password_hash=OLD_HASH)
    await site.expire()
    assert site.expiry("newcomer") == (101, False)
    site.ok(c.ClusterPause("backup", "snapshot", 1, 1))
    site.ok(c.ClusterResume())
    assert [message.values["user"] for message in site.waiting()] == ["ann"], "the other mail has an outdated date"
    await site.on(95)
    assert (site.expiry(), site.expiry("newcomer")) == ((90, True), (109, False))


async def test_a_password_from_before_the_upgrade_ages_from_when_a_maximum_applies(tmp_path: Path, monkeypatch) -> None:
    site = Aging(tmp_path, monkeypatch, RELEASE_0_5)
    assert not site.apply(c.ConfigSet(PASSWORD_AGE_KEY, "90")).ok
    assert not site.apply(change("add group staff", **{AGE: 90})).ok
    for member in MEMBERS:
        site.ok(c.MemberBoot(member.id, b"upgraded", "2", CURRENT.newest))
    site.ok(c.FeatureRaise(CURRENT.newest))
    await site.on(500)
    site.limit(90)
    await site.on(500, 510)
    assert site.expiry() == (590, False)


async def test_the_age_survives_a_rename_and_the_same_hash_but_not_a_removal(site: Aging) -> None:
    await site.expire()
    site.ok(c.UserSet("ann", OLD_HASH))
    site.change("set", "user", "ann", password_hash=OLD_HASH)
    site.ok(c.UserRename("ann", site.machine.users.get("ann").uid, "anna"))
    assert site.expiry("anna") == (90, True)
    site.ok(c.UserRemove("anna"))
    assert not site.machine.catalog.rows("SELECT 1 FROM password_ages") and not site.waiting()


async def test_warnings_wait_for_a_long_mail_queue_and_so_do_their_expiries(site: Aging, monkeypatch) -> None:
    monkeypatch.setattr(password_reviews, "MAX_WAITING_MAIL", 50)
    for number in range(250):
        site.change("add", "user", f"u{number:03}", password_hash=OLD_HASH, email=f"u{number}@example.org")
    site.limit(30)
    await site.on(100, 101)
    assert len(site.waiting()) == password_reviews.MAX_REVIEWED
    assert (site.expiry("u000"), site.expiry("u249")) == ((114, False), (115, False))


async def test_an_announced_expiry_does_not_wait_for_the_mail_queue_and_is_audited(site: Aging, monkeypatch) -> None:
    site.limit(90)
    await site.on(76, 87)
    monkeypatch.setattr(password_reviews, "MAX_WAITING_MAIL", 1)
    await site.on(90)
    assert site.expiry() == (90, True)
    assert site.machine.catalog.rows("SELECT 1 FROM audit WHERE target = 'password of ann expired'")


async def test_users_who_share_an_address_queue_only_a_day_of_mail(site: Aging) -> None:
    site.ok(c.ConfigSet("mail.per_address", "1"))
    for number in range(40):
        site.change("add", "user", f"u{number:02}", password_hash=OLD_HASH, email="ann@example.org")
    site.limit(30)
    await site.on(100)
    assert len(site.waiting()) == 25 and site.expiry("u39") == (114, False)


async def test_disabled_and_expired_accounts_get_no_mail(site: Aging) -> None:
    site.change("set", "user", "ann", enabled=False)
    site.change("set", "user", "newcomer", password_hash=OLD_HASH, expires="2020-01-01T00:00:00Z")
    site.limit(30)
    await site.on(100)
    assert not site.waiting()


async def test_the_change_needs_the_old_password_the_second_factor_and_another_password(tmp_path, monkeypatch) -> None:
    site = Aging(tmp_path, monkeypatch)
    site.ok(c.ConfigSet("password.min_chosen_length", "1"))
    seed = (await site.logins.codes.enable("ann", None, ""))["secret"]
    await site.expire()

    async def sign_in(password: str, one_time_code: str, new: str | None) -> str:
        return await site.ask(SignInByPassword("ann", ADDRESS, password, one_time_code, new))

    now = code(seed, 90 * DAY_MS // 30_000)
    assert await sign_in("wrong", now, NEW) == await sign_in("old", "", NEW) == "unauthenticated"
    assert await sign_in("old", now, None) == await sign_in("old", now, "old") == "must_change_password"
    assert not site.machine.catalog.rows("SELECT 1 FROM user_sign_ins")
    assert (await sign_in("old", now, NEW)).startswith("raftmft-")
    assert site.expiry() == (180, False)


async def test_without_self_service_only_an_administrator_can_help(site: Aging) -> None:
    site.change("set", "user", "ann", self_service_off=True)
    await site.expire()
    assert "Ask your administrator" in site.letter(site.waiting()[0]).paragraphs[1]
    assert await site.ask(SignInByPassword("ann", ADDRESS, "old", "", NEW)) == "password_expired"
    problem = login_problem(site.machine, site.machine.users.get("ann"), site.now_ms, has_https_port=lambda: True)
    assert problem == "The password has expired, and self-service is off."
    site.ok(c.ConfigSet("password.min_chosen_length", "1"))
    site.change("set", "user", "ann", must_change_password=True)
    assert await site.ask(SignInByPassword("ann", ADDRESS, "old", "", None)) == "must_change_password"
    site.change("set", "user", "ann", must_change_password=False)
    await site.invite("ann")
    token = site.mailed_token()
    assert await site.ask(RedeemPasswordLink(token, ADDRESS, "old", "")) == "invalid"
    assert isinstance(await site.ask(RedeemPasswordLink(token, ADDRESS, NEW, "")), PasswordChosen)
    assert site.expiry() == (180, False)


async def test_the_status_warns_only_of_users_who_need_an_administrator(site: Aging) -> None:
    site.change("add", "user", "silent", password_hash=OLD_HASH)
    site.change("add", "user", "robot", password_hash=OLD_HASH, email="ops@example.org", protocols="ftps")
    site.limit(90)
    await site.on(76)
    for has_port, expected in ((True, ["robot", "silent"]), (False, ["ann", "robot", "silent"])):
        search = ExpirySearch(site.machine.path, site.now_ms, site.now_ms + 30 * DAY_MS, has_https_port=has_port)
        with open_view(search.path) as view:
            items = list(password_expiry.expiries(view, search, ""))
        assert len(items) == 3 and sorted(item.name for item in items if item.is_urgent(site.now_ms)) == expected


async def test_commands_and_apply_name_who_needs_help_and_an_export_keeps_the_settings(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    await cluster.apply_file(f"""
groups: {{staff: {{}}, robots: {{{EXEMPT}: true}}}}
users:
  ann: {{password_hash: '{OLD_HASH}', groups: [staff], protocols: ftps}}
  robot: {{password_hash: '{OLD_HASH}', groups: [robots], protocols: ftps}}
  keys-only: {{groups: [staff]}}
""")
    lines = (await cluster.do("PATCH", "/groups/staff", **{AGE: 30}))["warnings"]
    assert lines[:2] == [
        "1 user cannot be warned, because the cluster has no mail server: ann",
        "1 user cannot change a password without SFTP or the web client: ann",
    ]
    preview = await cluster.do("GET", f"/impact/config-set?key={PASSWORD_AGE_KEY}&value=90d")
    assert preview["warnings"][:2] == [f"{line}." for line in lines[:2]]
    assert (await cluster.apply_file(f"options: {{{PASSWORD_AGE_KEY}: 90}}"))["warnings"] == lines
    limits = (await cluster.do("GET", "/users/ann/effective"))["limits"]
    assert [(one["value"], one["of"]) for one in limits if one["limit"] == AGE] == [(30, "group staff")]

    before = await cluster.do("GET", "/users/ann")
    cluster.now_ms += DAY_MS
    exported = await cluster.export(hashes=True)
    assert all(text in exported for text in (f"{AGE}: 30", f"{EXEMPT}: true", PASSWORD_AGE_KEY))
    assert (await cluster.apply_file(exported, prune=True))["changes"] == []
    assert (await cluster.do("GET", "/users/ann"))["password_changed"] == before["password_changed"] is not None


def test_a_manager_cannot_lift_the_maximum_age() -> None:
    world = Tenants(":memory:")
    world.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
    for group, fields in {"strict": {AGE: 30}, "lax": {AGE: 60}, "robots": {EXEMPT: True}}.items():
        world.do(f"add group {group}", managers=["token:desk"], **fields)
    world.do("add user cy", groups=["lax"])
    world.ok(change("set user cy", "admin token desk", groups=["strict"]))
    for fields in ({EXEMPT: True}, {"groups": ["lax"]}, {"groups": ["strict", "robots"]}):
        assert (
            "needs the role operator" in world.apply(change("set user cy", "admin token desk", **fields)).rejection.text
        )


async def test_a_review_is_repeated_soon_if_the_leaders_clock_was_ahead_of_the_cluster(site: Aging, monkeypatch):
    site.limit(90)
    leader_ms = site.start_ms + 76 * DAY_MS
    monkeypatch.setattr(password_expiry, "now_ms", lambda: leader_ms)
    await site.reviewer.review()
    assert not site.waiting()
    site.now_ms = leader_ms = leader_ms + password_expiry.RETRY_MS
    await site.reviewer.review()
    assert len(site.waiting()) == 1
