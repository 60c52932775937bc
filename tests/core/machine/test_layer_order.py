"""The order in which a command passes through its handlers decides which rejection it gets, so it never changes.

A new layer may be added to these lists only if it does nothing below the feature level that introduces it.
"""

from contextlib import closing
from functools import partial
from inspect import getclosurevars, isfunction, ismethod

import pytest

from raftmft.core import commands as c
from tests.support.core.machine_world import open_machine

PUBLISH = (
    "pulls.uploads fs.resumable links.visitors rules.actions.senders inspection.verdicts rules.triggers fs.publish"
)
RENAME = "identity.subdirectories rules.actions.queue_limit rules.move_budget rules.actions.senders inspection.guards"
WRAPPED = {
    c.AcmeAccountSave: "acme.orders acme.orders",
    c.AcmeAssign: "acme.orders acme.orders",
    c.AcmeFailed: "acme.orders acme.orders",
    c.AcmeIssued: "acme.orders acme.orders",
    c.AcmeKeepAccount: "acme.orders acme.orders",
    c.AcmeNextKey: "acme.orders acme.orders",
    c.AcmeRenew: "acme.orders acme.orders",
    c.AcmeRenewalInfo: "acme.orders acme.orders",
    c.AcmeSave: "acme.orders acme.orders",
    c.AcmeSet: "acme.orders acme.orders",
    c.ApiKeyAdd: "identity.managers identity.api_keys",
    c.ApiKeyRevoke: "identity.managers identity.api_keys",
    c.As2ProfileSet: "connections.outages as2.registry",
    c.BeginUpload: (
        "links.visitors identity.subdirectories rules.actions.senders rules.blocks rules.triggers fs.uploads"
    ),
    c.Checkpoint: "fs.resumable rules.actions.senders fs.uploads",
    c.ClientLogin: "identity.subdirectories identity.sessions",
    c.ConnectionSet: "as2.registry connections.outages connections.registry",
    c.ConnectionUsed: "connections.outages connections.registry",
    c.EndUpload: "rules.triggers fs.uploads",
    c.EventAttempt: "connections.registry rules.attempts",
    c.EventEntry: "rules.actions.queue_limit rules.actions.files",
    c.EventEntryInline: "rules.actions.queue_limit rules.actions.files",
    c.EventFileAttempt: "rules.actions.queue_limit rules.actions.files",
    c.EventRetry: "connections.outages rules.events",
    c.EventsTake: "connections.outages rules.events",
    c.FtpLogin: "identity.subdirectories identity.sessions",
    c.Link: "identity.subdirectories rules.actions.queue_limit inspection.guards fs.name_changes",
    c.Login: "identity.subdirectories identity.sessions",
    c.MailServerSet: "connections.outages mail.server",
    c.Mkdir: "pulls.uploads identity.subdirectories fs.name_changes",
    c.NoteSentName: "identity.subdirectories fs.renaming",
    c.OwnApiKeyAdd: "web_accounts.self_service identity.api_keys",
    c.OwnKeyAdd: "identity.withdrawals web_accounts.self_service",
    c.OwnKeyRemove: "identity.withdrawals web_accounts.self_service",
    c.OwnPasswordSet: "identity.withdrawals web_accounts.self_service",
    c.OwnTotpSet: "identity.withdrawals web_accounts.self_service",
    c.ProtocolLogin: "identity.subdirectories identity.sessions",
    c.Publish: PUBLISH,
    c.PublishStaged: "rules.blocks fs.inline_uploads",
    c.PushHandOver: "connections.outages connections.registry",
    c.Refound: "web_accounts.password_tokens members.recovery",
    c.RegisterUpload: "rules.blocks fs.inline_uploads",
    c.Remove: "links.sendings.rejections rules.actions.senders inspection.guards fs.name_changes",
    c.Rename: f"{RENAME} fs.name_changes",
    c.ResumableCreate: "pulls.uploads identity.subdirectories fs.resumable",
    c.ResumablePut: "pulls.uploads fs.resumable",
    c.Rmdir: "inspection.guards fs.name_changes",
    c.RuleSet: "connections.outages connections.registry rules.registry",
    c.ScreenedPublish: PUBLISH,
    c.ScreenedRename: RENAME,
    c.SessionKill: "web_accounts.sign_ins identity.managers identity.sessions",
    c.SetStat: "rules.actions.senders inspection.guards fs.name_changes",
    c.Symlink: "identity.subdirectories inspection.guards fs.name_changes",
    c.UserAdd: "identity.managers retention.enforcement.default_trash identity.withdrawals identity.users",
    c.UserInvitationWithdraw: "identity.managers web_accounts.password_tokens",
    c.UserInvite: "identity.managers web_accounts.password_tokens",
    c.UserInviteOnce: "identity.managers web_accounts.password_tokens",
    c.UserKeyAdd: "identity.managers identity.temporary_users identity.withdrawals identity.users",
    c.UserKeyRemove: "identity.managers identity.withdrawals identity.users",
    c.UserRemove: "identity.managers old_logs.handlers",
    c.UserRevoke: "identity.managers revocation.handler",
    c.UserSet: "identity.managers identity.temporary_users identity.withdrawals identity.users",
    c.UserTotp: "web_accounts.self_service identity.managers identity.withdrawals identity.credentials.totp",
    c.UserUnbind: "identity.managers web_accounts.sign_ins",
    c.VisitorLogin: "links.identities identity.sessions",
}
"""The modules of each command's handlers, outermost first. All other commands have a single handler."""


@pytest.fixture(scope="module")
def machine():
    with closing(open_machine(":memory:")) as opened:
        yield opened


def modules_of(handler, kind) -> str:
    """Names the module of `handler`, followed by those of the handlers to which it passes a command of `kind`."""
    function = getattr(handler, "func", handler)
    module = function.__module__.removeprefix("raftmft.core.")
    inner = inner_handler(handler, kind)
    return module if inner in (None, handler) else f"{module} {modules_of(inner, kind)}"


def inner_handler(handler, kind):
    """Returns what a wrapper holds: a partial in its arguments, a method in its object, a function in its closure."""
    if isinstance(handler, partial):
        return next(filter(is_function, handler.args), None)
    if not ismethod(handler):
        return next(filter(is_function, getclosurevars(handler).nonlocals.values()), None)
    for name in ("_inner", "_publish"):
        if name in handler.__code__.co_names and (held := vars(handler.__self__).get(name)):
            return held.get(kind) if isinstance(held, dict) else held
    return None


def is_function(value) -> bool:
    return isfunction(value) or ismethod(value) or isinstance(value, partial)


def test_every_command_passes_through_its_layers_in_the_released_order(machine) -> None:
    found = {kind: modules_of(machine._handlers[kind], kind) for kind in c.COMMANDS.values()}
    assert {kind: modules for kind, modules in found.items() if " " in modules} == WRAPPED


def test_a_command_that_applies_another_one_enters_at_its_released_layer(machine) -> None:
    assert modules_of(machine.resumable._publish, c.Publish) == PUBLISH.partition("fs.resumable ")[2]
    assert modules_of(machine.inline_uploads._publish, c.Publish) == PUBLISH.partition("links.visitors ")[2]
    assert modules_of(machine.guards._inner[c.Rename], c.Rename) == "fs.name_changes"
    assert modules_of(machine.waits.report, c.EventAttempt) == WRAPPED[c.EventAttempt]
    assert machine.password_tokens._sign_in == machine._handlers[c.UserSignIn]


def test_plans_conditional_commands_and_as2_messages_pass_through_all_layers(machine) -> None:
    assert machine.plans._handlers is machine._handlers
    assert machine._handlers[c.ConditionalPublish].__self__._dispatch is machine._handlers
    assert machine.as2.arrivals._dispatch is machine._handlers
