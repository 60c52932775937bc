"""The queues of destinations, on three members that share one state, in virtual time."""

import json
import time
from collections import Counter
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.audit.formats import iso
from raftmft.core.connections.outages import retry_period_ms
from raftmft.core.levels import CURRENT, RELEASE_0_4
from raftmft.core.pulls.jobs import JobSettings
from raftmft.core.pulls.runs import PullRunReport
from raftmft.core.rules.destinations.health import KEY_REFUSED, LOGIN_DELAYS_MS, REFUSED, Destination
from raftmft.core.rules.destinations.names import target_of
from raftmft.features.connections.api import ConnectionsApi
from raftmft.features.pulls.scheduler import PullScheduler
from raftmft.features.rules import attention, specs
from raftmft.features.rules.actions.base import ActionKind
from raftmft.features.rules.actions.push import NO_PIN
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.delivery import Delivery
from raftmft.features.rules.model import ACTIONS, KINDS
from raftmft.node.api.outages import Outages
from raftmft.node.egress.errors import Failed
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.failover import Failover
from tests.support.node.api_world import MEMBERS, NOW_MS, Client, World
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

IDS = [member.id for member in MEMBERS]
BANK = "/api/v1/connections/bank"
PUSH = "push connection=bank"
KEY = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----"
HOOK = "webhook url=https://erp.example/"


class Site(World):
    """`behave` stands in for each destination. A job's `settings` is the ID of its member."""

    @property
    def now_ms(self):
        return NOW_MS + int(1000 * trio.current_time())

    async def perform(self, options, job):
        self.tried.append(job)
        self.running += 1
        self.most = max(self.most, self.running)
        try:
            await trio.sleep(0.1)
            await (is_unreachable if job.settings in self.broken else self.behave)(options, job)
        finally:
            self.running -= 1

    checks = 0
    broken = ()
    """The members that reach no destination."""

    async def check(self, failover, failure):
        failover.pace(failure)
        self.checks += 1
        if failure.member in self.broken:
            await is_unreachable()

    def reported(self):
        return [member for member in IDS if self.machine.local_failures.of_member(member, "confirmed", 1)]

    async def rule(self, *actions, name="r", **fields):
        rule = {"on": ["login"], "order": "session", "actions": list(actions), **fields}
        spec = await specs.changed({}, rule, self.vault)
        self.ok(c.RuleSet(name, json.dumps(spec), getattr(self.machine.rules.all.get(name), "version", 0)))

    def arrive(self, count, user="ann"):
        for number in range(count):
            self.ok(c.Logout(self.login(user, IDS[number % 3])))

    def count(self, state, rule=None):
        return self.machine.rules.counts(rule)[state]

    def entries(self):
        def of(kind):
            return {name: {} for outages in self.outages.values() for name in outages.of(kind)}

        return attention.entries(self.machine, SimpleNamespace(of=of), (), self.now_ms)

    def problems(self):
        return [one.kind for one in self.entries()]

    async def use_key(self):
        await self.api.do(
            "PATCH", BANK, {"url": "sftp://a@bank.example", "host_key": NO_PIN, "key": KEY, "password": ""}
        )

    def pass_test(self, member="n1"):
        self.ok(c.ConnectionUsed("bank", self.machine.connections.get("bank").version, "test", member))


async def works(_, job):
    job.connected()
    await trio.sleep(0.5)


async def hangs(_, job):
    job.connected()
    await trio.sleep_forever()


async def is_unreachable(*_):
    raise Failed("no route", unavailable=True)


async def refuses_logins(*_):
    raise Failed("wrong password", login_refused=True)


@pytest.fixture
async def w(tmp_path, monkeypatch, autojump_clock, nursery, request):
    w = Site(tmp_path)
    w.tried = []
    w.local = []
    w.running = 0
    w.most = 0
    w.behave = works
    w.alive = {}
    w.outages = {member: Outages(member, SimpleNamespace(on_message=lambda *_: None)) for member in IDS}
    listeners = []

    async def local(_, job):
        w.local.append(job)

    for kinds in (ACTIONS, KINDS):
        monkeypatch.setitem(kinds, "local", ActionKind({}, len, None, local))
        for name in ("push", "webhook", "amqp"):
            monkeypatch.setitem(kinds, name, replace(kinds[name], perform=w.perform, needs_file=False))
    for module in ("rules.dispatcher", "connections.api"):
        monkeypatch.setattr(f"raftmft.features.{module}.now_ms", lambda: w.now_ms)
    for member in IDS:
        w.ok(c.MemberBoot(member, b"nonce", "1", CURRENT.newest))
    for command in (c.FeatureRaise(getattr(request, "param", CURRENT.newest)), c.UserAdd("ann"), c.UserAdd("bob")):
        w.ok(command)
    w.vault = Vault(w.state, w, lambda: bytes(32))
    w.api = Client(ConnectionsApi(w.machine, w, w.vault, None).operations())
    await w.api.do("POST", "/api/v1/connections", {"name": "bank", "url": "ftps://a@bank.example", "password": "old"})

    def applied(*_):
        stirred = set(w.machine.events.stirred)
        for listener in listeners:
            w.machine.events.stirred.update(stirred)
            listener()

    async def run(member):
        state = SimpleNamespace(machine=w.machine, subscribe=listeners.append, on_installed=id)
        failover = Failover(
            SimpleNamespace(
                me=member,
                state=w.state,
                epoch=w,
                view=SimpleNamespace(members=w.machine.members.list),
                driver=SimpleNamespace(cluster_time_ms=lambda: w.now_ms),
            )
        )
        failover.candidates = lambda: sorted(set(w.alive) - {member}, key=lambda other: (other < member, other))
        failover.checks = dict.fromkeys(("action", "connection"), partial(w.check, failover))
        nursery.start_soon(failover.tasks()[0].run)
        with w.alive.setdefault(member, trio.CancelScope()):
            delivery = Delivery(
                member,
                state,
                Services(w.machine, w, w.vault, None, None, member),
                available=w.alive.copy,
                failover=failover,
            )
            delivery.on_silent = w.outages[member].set_silent
            await delivery.run()

    w.state.subscribe(applied)
    for member in IDS:
        nursery.start_soon(run, member)
    return w


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("webhook url=HTTPS://Erp.example:443?token=x", "webhook https://erp.example"),
        ("move to=a/", ""),
        ("'", ""),
        ("push server=h:22 user=u", "SFTP server u@h"),
        ("command run='/bin/x --key y'", "program /bin/x"),
        ("report to=a@b", "the cluster's mail server"),
        ("kafka server=k topic=t", "Kafka broker k"),
        ("webhook", ""),
    ],
)
def test_each_action_is_mapped_to_its_destination(line, name):
    assert target_of(line, "").name == name


@pytest.mark.parametrize("hosts", [1, 40])
async def test_hung_receivers_delay_no_local_step_and_no_other_destination(w, autojump_clock, hosts):
    w.behave = lambda options, job: (hangs if "hung" in options["url"] else works)(options, job)
    for number in range(40):
        await w.rule(f"webhook url=https://hung{number % hosts}.example/", name=f"r{number}", users=["ann"])
    await w.rule("local", "webhook url=https://hung0.example/", parallel=1)
    await w.rule(HOOK, name="other", users=["bob"])
    w.arrive(15)
    await trio.sleep(2)
    w.arrive(1, "bob")
    await trio.sleep(1)
    assert (len(w.local), w.count("done", "other")) == (16, 1)


@pytest.mark.parametrize("remedy", ["set", "retry", "resume", "test"])
async def test_a_stale_password_is_tried_once_until_an_administrator_acts(w, autojump_clock, remedy):
    await w.rule(PUSH)
    w.arrive(3)
    await trio.sleep(2)
    w.behave = refuses_logins
    w.arrive(count := 200 if remedy == "set" else 6)
    await trio.sleep(35)
    await w.rule(PUSH)
    await trio.sleep(35)
    assert len(w.tried) == 3 + 1 and len(w.commands) < 15 and w.problems() == ["retrying-events"]
    assert w.machine.outages.blocker(w.machine.events.get(9), w.now_ms).endswith("down: wrong password")
    w.behave, version = works, w.machine.connections.get("bank").version
    await {
        "set": lambda: w.api.do("PATCH", BANK, {"password": "new"}),
        "retry": lambda: w.value(c.EventRetry((9,))),
        "resume": lambda: w.api.do("POST", f"{BANK}/resume"),
        "test": lambda: w.value(c.ConnectionUsed("bank", version, "test", "n1")),
    }[remedy]()
    await trio.sleep(30)
    assert len(w.tried) - 1 == w.count("done") == 3 + count and not w.problems()


async def test_waiting_events_get_the_new_password_of_their_rule(w, autojump_clock):
    w.behave = lambda options, job: (works if options["password"] == "new" else refuses_logins)(options, job)
    for password in ("old", "new"):
        await w.rule(f"amqp server=mq.example user=u routing_key=q password={password}")
        w.arrive(3)
        await trio.sleep(10)
    assert (len(w.tried), w.count("done")) == (7, 6)


async def test_a_session_from_before_a_refused_login_leads_to_no_further_logins(w, autojump_clock):
    await w.rule(PUSH)
    w.behave = lambda options, job: (works if w.running == 1 else refuses_logins)(options, job)
    w.arrive(20)
    await trio.sleep(30)
    assert (len(w.tried), w.count("done")) == (21, 20)


async def test_probes_rotate_among_members_survive_a_failure_and_stop_at_the_attempt_limit(w, autojump_clock):
    await w.rule(HOOK, attempts=9)
    w.behave = is_unreachable
    w.arrive(1)
    await trio.sleep(0.5)
    w.arrive(299)
    await trio.sleep(40)
    assert {job.settings for job in w.tried} == set(IDS) and w.problems() == ["retrying-events"]
    prober = w.machine.events.destinations.troubled()[0].member
    before = len(w.tried)
    w.alive.pop(prober).cancel()
    w.ok(c.EventsTake(prober, tuple(w.alive)))
    await trio.sleep(330)
    assert before < len(w.tried) < 15 and w.most == 1 and not w.count("failed")
    await trio.sleep(150)
    assert w.count("failed") >= 299  # the last probe goes on with its own attempts
    await trio.sleep(800)
    assert w.count("failed") == 300 and len(w.commands) < 90 and w.problems() == ["failed-events"]


@pytest.mark.parametrize("action", [HOOK, PUSH])
async def test_a_member_without_a_route_does_not_stop_the_others(w, autojump_clock, action):
    await w.rule(action)
    w.behave = lambda options, job: (is_unreachable if job.settings == IDS[0] else works)(options, job)
    w.arrive(60)
    await trio.sleep(15)
    assert w.count("done") == 60 and Counter(job.settings for job in w.tried)[IDS[0]] <= 8


@pytest.mark.parametrize(("path", "files"), [("", 1), ("slow", 30)])
async def test_a_hanging_file_or_url_does_not_block_other_deliveries(w, autojump_clock, path, files):
    await w.rule(HOOK + path, users=["ann"])
    await w.rule(HOOK, name="other", users=["bob"])
    w.behave = lambda options, job: (hangs if job.facts["user"] == "ann" else works)(options, job)
    w.arrive(files)
    await trio.sleep(300)
    assert w.problems() == ["retrying-events"]
    w.arrive(1, "bob")
    await trio.sleep(1)
    assert w.count("done") == 1


async def test_a_limit_applies_to_the_cluster_and_costs_no_entries(w, autojump_clock):
    await w.api.do("PATCH", BANK, {"url": "/mnt/nas", "parallel": 2})
    for name in "abc":
        await w.rule(PUSH, name=name)
    w.commands.clear()
    w.arrive(9)
    await trio.sleep(20)
    assert (w.most, w.count("done")) == (2, 27)
    assert not any(isinstance(one, c.EventsRoute | c.DestinationReport) for one in w.commands)
    assert {job.facts["rule"] for job in w.tried[:4]} == set("abc")


async def test_a_draining_member_passes_its_destinations_on(w, autojump_clock):
    await w.rule(PUSH)
    await trio.sleep(1)
    del w.alive[IDS[0]]
    w.arrive(3)
    await trio.sleep(5)
    assert [job.settings for job in w.tried] == [IDS[1]] * 3


async def test_a_pause_uses_no_attempts_survives_changes_and_ends_on_time(w, autojump_clock):
    await w.rule(PUSH, attempts=1)
    w.ok(c.DestinationReport("connection bank", REFUSED, w.machine.applied))
    await w.api.do("POST", f"{BANK}/pause", {"duration_s": 60})
    w.arrive(3)
    shown = await w.api.do("PATCH", BANK, {"note": "maintenance"})
    await trio.sleep(59)
    assert shown["paused"] and shown["waiting"] == 3 and not w.tried and w.problems() == ["paused-connections"]
    await trio.sleep(5)
    assert w.count("done") == 3 and not w.problems()


@pytest.mark.parametrize("w", [RELEASE_0_4], indirect=True)
async def test_events_from_before_the_upgrade_join_their_queue(w, autojump_clock):
    await w.rule(PUSH)
    w.behave = refuses_logins
    w.arrive(9)
    w.ok(c.FeatureRaise(CURRENT.newest))
    await trio.sleep(10)
    assert len(w.tried) == 1


async def test_an_event_that_fails_without_its_own_attempt_runs_its_failure_actions(w, autojump_clock):
    await w.rule(PUSH, attempts=3, order="sender", on_failure=["local"])
    w.behave = refuses_logins
    w.arrive(6)
    await trio.sleep(30)
    assert (len(w.tried), w.count("failed"), len(w.local)) == (1, 6, 6)
    assert all("wrong password" in job.facts["error"] for job in w.local)


@pytest.mark.parametrize(
    ("command", "runs"),
    [(c.ConnectionPause("bank", True, 900_000), 2), (c.DestinationReport("connection bank", REFUSED, 99), 1)],
)
async def test_jobs_wait_for_a_pause_and_probe_a_refused_login_one_at_a_time(w, autojump_clock, command, runs):
    for name in "ab":
        w.ok(c.PullJobSet(name, 0, JobSettings(connection="bank", user="ann", schedule="* * * * *").encode()))
    w.ok(command)
    leader = PullScheduler(w.machine, w, None, None)
    leader.choose_member = lambda _: IDS[0]
    for after_ms, expected in ((899_000, 0), (901_000, 1), (912_000, runs)):
        await leader.begin_due(w.now_ms + after_ms)
        assert len(w.machine.pulls.running()) == expected


async def test_an_event_that_fails_before_connecting_does_not_use_up_the_probe(w, autojump_clock):
    async def behave(options, job):
        if job.facts["user"] == "ann":
            raise Failed("it waits for a newer file")
        await works(options, job)

    await w.rule(PUSH)
    w.ok(c.DestinationReport("connection bank", "unreachable", w.machine.applied))
    w.behave = behave
    w.arrive(1)
    w.arrive(1, "bob")
    await trio.sleep(3)
    assert w.count("done") == 1


async def test_the_cost_of_waiting_does_not_grow_with_the_queue(w, autojump_clock):
    await w.rule(PUSH)
    w.behave = refuses_logins
    db = w.machine._db
    costs = []
    w.arrive(2)
    others = ", ".join(row[1] for row in db.execute("PRAGMA table_info(events)") if row[1] != "id")
    for doublings in (0, scaled(12, 17)):
        for _ in range(doublings):
            db.execute(f"INSERT INTO events ({others}) SELECT {others} FROM events WHERE attempts = 0")
        await trio.sleep(5)
        steps = []
        w.commands = []
        db.set_progress_handler(partial(steps.append, 1), 1)
        await trio.sleep(10)
        db.set_progress_handler(None, 0)
        costs.append(len(steps))
    assert costs[1] < 1.5 * costs[0] and not w.commands


def test_the_delay_after_a_refused_login_grows_only_while_the_refusals_last():
    one = Destination("bank")
    for _ in range(3):
        one = one.failed(REFUSED, 0, 0, NOW_MS)
    assert one.retry_ms == NOW_MS + LOGIN_DELAYS_MS[0]
    for _ in range(2):
        one = one.failed(REFUSED, 0, 0, one.retry_ms)
    assert one.retry_ms - NOW_MS == sum(LOGIN_DELAYS_MS) < retry_period_ms(100)
    later = one.reached(one.failed_ms, needs_member=True).failed(REFUSED, 0, 0, one.retry_ms)
    assert later.retry_ms - later.failed_ms == LOGIN_DELAYS_MS[0]


@pytest.mark.parametrize("action", [PUSH, HOOK])
@pytest.mark.parametrize("broken", [IDS[:1], IDS[:2]])
async def test_a_broken_member_uses_no_attempt_and_is_reported_until_its_repair(w, autojump_clock, action, broken):
    w.broken = broken
    await w.rule(action, attempts=1, parallel=4)
    w.arrive(90)
    await trio.sleep(30)
    delivered = [job.key for job in w.tried if job.settings not in broken]
    assert len(delivered) == len(set(delivered)) == w.count("done") == 90
    assert len(w.tried) <= 90 + 8 * len(broken) and w.reported() == broken and not w.problems()
    before = len(w.commands)
    await trio.sleep(600)
    assert len(w.commands) == before and w.reported() == broken
    assert w.checks == 3 * len(broken), "more could get the member banned"
    w.broken = ()
    await trio.sleep(900)
    assert not w.reported()


async def test_an_outage_of_the_destination_is_tried_once_on_each_member_and_blames_none(w, autojump_clock):
    w.behave = is_unreachable
    await w.rule(PUSH, attempts=1)
    w.arrive(1)
    await trio.sleep(60)
    assert [job.settings for job in w.tried] == IDS and w.count("failed") == 1 and not w.reported()
    w.behave = works
    w.arrive(1)
    await trio.sleep(5)
    assert w.count("done") == 1 and not w.machine.local_failures.of_service("connection bank")


async def test_an_attempt_that_may_have_delivered_counts_toward_the_limit(w, autojump_clock):
    w.behave = hangs
    await w.rule(HOOK, attempts=1)
    w.arrive(1)
    await trio.sleep(120)
    assert len(w.tried) == w.count("failed") == 1


async def test_the_retries_of_an_event_that_keeps_failing_move_to_the_next_member(w, autojump_clock):
    async def fails_on_the_first(_, job):
        job.connected()
        if job.settings == IDS[0]:
            raise Failed("read-only file system")

    w.behave = fails_on_the_first
    await w.rule(HOOK)
    w.arrive(1)
    await trio.sleep(20)
    assert [job.settings for job in w.tried] == [IDS[0], IDS[0], IDS[1]] and w.count("done") == 1


async def test_the_failures_of_a_former_member_are_deleted(w, autojump_clock):
    for member in (IDS[0], "id-removed"):
        w.ok(c.LocalFailureReport("connection bank", member, "no route"))
    assert list(w.machine.local_failures.of_service("connection bank")) == IDS[:1]


async def test_a_server_that_finishes_its_requests_while_it_shuts_down_blames_no_member(w, autojump_clock):
    async def is_slow(_, job):
        job.connected()
        await trio.sleep(5)

    w.behave = is_slow
    await w.rule(HOOK, parallel=4)
    w.arrive(1)
    await trio.sleep(1)
    w.broken = IDS
    w.arrive(3)
    await trio.sleep(30)
    assert w.count("done") == 1 and not w.reported()


@pytest.mark.parametrize("action", [PUSH, HOOK])
async def test_the_probes_of_a_long_outage_cause_no_hand_overs(w, autojump_clock, action):
    w.behave = is_unreachable
    await w.rule(action)
    w.arrive(30)
    await trio.sleep(60)
    before = len(w.commands)
    await trio.sleep(300)
    assert not {c.LocalFailureReport, c.PushHandOver} & set(map(type, w.commands[before:]))


@pytest.mark.parametrize(
    "action", [PUSH, f"push server=bank.example user=a host_key={NO_PIN} key='{KEY}'"], ids=["connection", "server"]
)
async def test_a_refused_key_is_probed_every_five_minutes_without_using_up_attempts(w, autojump_clock, action):
    await w.use_key()
    await w.rule(action)
    w.behave = refuses_logins
    w.arrive(1)
    await trio.sleep(1200)
    assert len(w.tried) == 5 and w.machine.events.get(1).attempts == 1
    w.behave = works
    await trio.sleep(70)
    assert w.count("done") == 1


async def test_an_event_whose_key_is_refused_fails_when_its_attempts_would_have_ended(w, autojump_clock):
    await w.use_key()
    await w.rule(PUSH, attempts=9)
    w.behave = refuses_logins
    w.arrive(1)
    await trio.sleep(retry_period_ms(9) / 1000 - 2)
    assert len(w.tried) == 3 and not w.count("failed")
    await trio.sleep(5)
    assert w.count("failed") == 1


async def test_a_key_keeps_the_long_delay_with_a_password(w, autojump_clock):
    await w.use_key()
    await w.api.do("PATCH", BANK, {"password": "p"})
    await w.rule(PUSH)
    w.behave = refuses_logins
    w.arrive(1)
    await trio.sleep(100)
    retry = iso(w.machine.events.destinations.of_connection("bank").retry_ms)
    assert len(w.tried) == 1
    assert f"next probe is at {retry}, or when raftmft connection test bank succeeds" in w.entries()[0].text


async def test_a_test_ends_the_delay_of_an_event_whose_connection_never_counted_as_down(w, autojump_clock):
    async def is_busy(_, job):
        job.connected()
        raise Failed("busy", unavailable=True, retry_after_s=600)

    await w.rule(PUSH)
    w.behave = is_busy
    w.arrive(1)
    await trio.sleep(5)
    w.behave = works
    w.pass_test()
    await trio.sleep(5)
    assert w.count("done") == 1


@pytest.mark.parametrize("member", MEMBERS, ids=IDS)
async def test_the_member_that_has_passed_a_test_makes_the_probe(w, autojump_clock, member):
    await w.rule(PUSH)
    w.behave = refuses_logins
    w.arrive(3)
    await trio.sleep(5)
    w.behave = lambda options, job: (works if job.settings == member.id else refuses_logins)(options, job)
    w.pass_test(member.name)
    await trio.sleep(10)
    assert w.count("done") == 3


@pytest.mark.parametrize(("result", "runs"), [(KEY_REFUSED, 6), (REFUSED, 1)])
async def test_a_daily_job_probes_only_a_key_and_runs_again_after_a_test(w, autojump_clock, result, runs):
    schedule = time.strftime("%M %H * * *", time.gmtime(w.now_ms / 1000 + 60))
    w.ok(c.PullJobSet("a", 0, JobSettings(connection="bank", user="ann", schedule=schedule).encode()))
    leader = PullScheduler(w.machine, w, None, None)
    leader.choose_member = lambda _: IDS[0]
    failed = 0
    for _ in range(150):
        await trio.sleep(10)
        await leader.begin_due(w.now_ms)
        if run := w.machine.pulls.unfinished(w.machine.pulls.job("a").id):
            w.ok(c.DestinationReport("connection bank", result, run.id))
            w.ok(c.PullEnd(run.id, run.attempt, "refused", PullRunReport().encode(), wants_retry=result == KEY_REFUSED))
            failed += 1
    assert failed == runs
    w.pass_test()
    await trio.sleep(10)
    await leader.begin_due(w.now_ms)
    assert w.machine.pulls.running()


async def test_a_silent_push_is_reported_within_two_minutes_and_continues(w, autojump_clock):
    async def is_slow(_, job):
        for pause_s in (80, 80, 200):
            job.progressed()
            await trio.sleep(pause_s)

    await w.rule(PUSH)
    w.behave = is_slow
    w.arrive(1)
    for pause_s, problems in ((150, []), (90, []), (20, ["overdue-events"]), (110, [])):
        await trio.sleep(pause_s)
        assert w.problems() == problems
    assert len(w.tried) == w.count("done") == 1


async def test_a_single_push_that_times_out_is_reported_within_two_minutes(w, autojump_clock):
    await w.rule(f"{PUSH} timeout=60s")
    w.behave = hangs
    w.arrive(1)
    await trio.sleep(100)
    assert w.problems() == ["retrying-events"]


@pytest.mark.parametrize("obstacle", ["paused", "down", "refusing"])
async def test_a_corrected_rule_takes_its_events_from_the_former_destination(w, autojump_clock, obstacle):
    async def refuses_files(_, job):
        job.connected()
        raise Failed("permission denied")

    if obstacle == "paused":
        w.ok(c.ConnectionPause("bank", True))
    pushes = is_unreachable if obstacle == "down" else refuses_files
    w.behave = lambda options, job: (works if options.get("url") else pushes)(options, job)
    await w.rule(PUSH)
    w.arrive(300)
    await trio.sleep(5)
    await w.rule(HOOK, parallel=32)
    await trio.sleep(30)
    assert w.count("done") == 300


async def test_a_disabled_rule_holds_its_events_until_it_is_enabled(w, autojump_clock):
    await w.rule(PUSH)
    w.arrive(3)
    await w.rule(PUSH, enabled=False)
    await trio.sleep(60)
    assert not w.tried
    assert w.machine.outages.cause(w.machine.events.get(1), w.now_ms) == "waits for rule r, which is disabled"
    await w.rule(PUSH)
    await trio.sleep(10)
    assert w.count("done") == 3
