"""Constructs the domains of the state machine, and connects their handlers."""

from __future__ import annotations

from functools import partial

from raftmft.core import commands as c
from raftmft.core import levels
from raftmft.core.acme.orders import AcmeOrders
from raftmft.core.as2.wiring import As2Domain
from raftmft.core.audit.archive import AuditArchive
from raftmft.core.audit.log import AuditWriter
from raftmft.core.backup.registry import Backups
from raftmft.core.branding.logo import Logo
from raftmft.core.command import Command, Handlers, TypedCommand
from raftmft.core.connections.outages import DestinationHandlers
from raftmft.core.connections.registry import Connections
from raftmft.core.erasure.exclusions import Exclusions
from raftmft.core.erasure.marker import ErasureMarker
from raftmft.core.expectations.registry import Expectations
from raftmft.core.fs.archives import Archives
from raftmft.core.fs.bulk_apply import NewFiles, NewOpens, Series
from raftmft.core.fs.descriptions import Descriptions
from raftmft.core.fs.inline_uploads import InlineUploads
from raftmft.core.fs.preconditions import Preconditions
from raftmft.core.fs.resumable import ResumableUploads
from raftmft.core.fs.search import FileSearch
from raftmft.core.fs.unfinished import Discards, UnfinishedLists
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.gateways.registry import Gateways
from raftmft.core.identity.access import removed_senders
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.imports.handlers import Imports
from raftmft.core.imports.removal import ImportRemovals
from raftmft.core.imports.series import ImportedFiles
from raftmft.core.inspection.wiring import InspectionDomain
from raftmft.core.levels import Features
from raftmft.core.links.sendings.wiring import SendingsDomain
from raftmft.core.links.wiring import ShareLinksDomain
from raftmft.core.machine.access_time import move_back_deadlines
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.members.local_failures import LocalFailures
from raftmft.core.members.wiring import MembersDomain
from raftmft.core.old_logs.handlers import OldCommands
from raftmft.core.option_store import Options
from raftmft.core.pause import RestorePause
from raftmft.core.pulls.wiring import PullsDomain
from raftmft.core.recalls.erasure import Erasures
from raftmft.core.recalls.handlers import Recalls
from raftmft.core.recalls.unrenamed import UnrenamedUploads
from raftmft.core.renaming.handler import Renaming
from raftmft.core.restore.source import RestoreSource
from raftmft.core.retention.audit_expiry import AuditExpiry
from raftmft.core.retention.management import Retention
from raftmft.core.retention.restore.handlers import RestoreHandlers
from raftmft.core.retention.user_trash import UserTrash
from raftmft.core.revocation.handler import Revocation
from raftmft.core.revocation.inventory import AccessInventory
from raftmft.core.rules.actions.queue_limit import CHECKED_AFTERWARD
from raftmft.core.rules.actions.wiring import ActionsDomain
from raftmft.core.rules.batches.wiring import wire_batches
from raftmft.core.rules.reruns.resends import Resends
from raftmft.core.rules.reruns.runs import Runs
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.core.values import PublishValue
from raftmft.core.web_accounts.acceptance import Acceptance
from raftmft.core.web_accounts.password_reviews import PasswordReviews
from raftmft.core.web_accounts.password_tokens import PasswordTokens
from raftmft.core.web_accounts.wiring import WebAccountsDomain
from raftmft.core.wiring import Context, Layer, add_layers, combine


class Domains:
    """The components of all domains, which the node reads, and the table of handlers. Machine applies the entries."""

    _state: State

    def __init__(self, state: State, known: Features) -> None:
        # Components register callbacks with earlier ones, and those run in the order of construction.
        self._handlers: Handlers = {c.NoOp: lambda _: {}}
        audit = AuditWriter(state)
        self.settings = ClusterSettings(state)
        self.options = Options(state, self.settings, audit)
        self.catalog = Catalog(state, self.settings)
        self.profiles = Profiles(state, self.catalog, self.options)
        context = Context(state, self.settings, self.options, audit)

        fs = FsDomain(context, self.profiles)
        self.retention = Retention(state, fs.namespace, fs.browser, fs.partials, fs.uploads, audit)
        trash = self.retention.trash_store
        self.audit_archive = AuditArchive(state, self.settings, fs.uploads.check_content, audit)
        self.audit_expiry = AuditExpiry(context, self.retention)
        identity = IdentityDomain(context, fs, trash, self._handlers)
        members = MembersDomain(context, known, fs, identity)
        rules = RulesDomain(context, fs, members)
        self.mail = MailDomain(context, rules)

        web_accounts = WebAccountsDomain(context, self.profiles, identity)
        sign_in = web_accounts.handlers[c.UserSignIn]
        self.password_tokens = PasswordTokens(context, self.profiles, identity, self.mail, sign_in)
        self.acceptance = Acceptance(context, self.profiles, identity, self.password_tokens)
        self._password_reviews = PasswordReviews(
            context, self.profiles, identity.users, web_accounts.self_service, self.mail
        )

        self.backups = Backups(context, members.registry)
        self.pause = RestorePause(context, rules, self.retention, self._abandon_jobs)
        self.restore = RestoreSource(context)
        self.logo = Logo(context)
        self._acme = AcmeOrders(context, members.registry)
        self.exclusions = Exclusions(state, context.settings)
        self.file_restore = RestoreHandlers(context, fs, trash, rules.registry)
        trash.on_replace = partial(rules.holds.undo, "a restore has replaced its file")
        self.imports = Imports(context, fs, trash, rules.registry)
        self.expectations = Expectations(context, fs, rules, self.mail)
        self.resumable = ResumableUploads(context, fs)
        self.import_removals = ImportRemovals(context, fs.namespace, self.imports)
        self.connections = Connections(context, rules)
        self.gateways = Gateways(context)
        self.local_failures = LocalFailures(context, members.registry)
        self.erasure_marker = ErasureMarker(context, members.registry)
        self.outages = DestinationHandlers(context, rules)

        inspection = InspectionDomain(context, fs, identity, rules)
        verdicts = inspection.verdicts
        self.batches = wire_batches(context, fs, rules, verdicts)
        actions = ActionsDomain(context, fs, rules, inspection)
        self.rule_runs = Runs(context, fs, rules, actions.deliveries, actions.repeats, self.batches.store)
        self.resends = Resends(context, fs, rules, self.rule_runs, trash, self.batches.store)
        self.unrenamed = UnrenamedUploads(context, fs.namespace, rules, self.rule_runs, self.expectations.store)
        identity.sessions.on_end.append(self.unrenamed.session_ended)
        self.recalls = Recalls(
            context,
            fs,
            trash,
            self.file_restore,
            identity.sessions,
            rules,
            self.batches.store,
            self.expectations,
            self.unrenamed,
        )
        erasures = Erasures(
            context, fs, trash, self.recalls, identity.sessions, rules.events, verdicts, self.erasure_marker
        )
        self.inline_uploads = InlineUploads(
            context,
            fs,
            has_rules=lambda: rules.registry.exist,
            is_inspected=verdicts.scope.may_apply,
            is_observed=lambda: bool(rules.triggers.observer),
            is_awaited=self.batches.collector.is_awaited,
        )
        self.share_links = ShareLinksDomain(context, fs, identity, self.mail, verdicts, trash)
        self.sendings = SendingsDomain(context, fs, verdicts, self.share_links)
        self._pulls = PullsDomain(
            context,
            fs,
            self.resumable,
            verdicts,
            members.registry,
            identity.sessions,
            self.connections,
            actions.repeats,
        )
        self.pulls = self._pulls.store
        discards = Discards(context, fs, self.resumable, verdicts.withdraw)
        self.user_trash = UserTrash(state, fs.namespace, fs.uploads, audit, identity.users.names.tenure)
        preconditions = Preconditions(state, fs.namespace, fs.uploads, self._handlers)
        archives = Archives(state, fs.namespace, fs.opens.downloads, audit)
        self.as2 = As2Domain(context, fs, identity, rules, inspection, self._handlers)
        rules.holds.may_have_arrived = lambda event: (
            bool(actions.deliveries.unconfirmed(event.id)) or self.as2.messages.is_unanswered(event.id)
        )
        self.batches.is_unconfirmed = lambda event: (
            bool(actions.deliveries.unconfirmed(event.id)) or self.as2.messages.is_unsettled(event.id, event.state)
        )
        self.access = AccessInventory(
            context, self.profiles, identity, web_accounts.sign_ins, self.password_tokens, self.share_links.records
        )
        revocation = Revocation(context, identity, web_accounts, self.share_links.registry)
        self.renaming = Renaming(
            context, fs.namespace, identity, rules, self.expectations, self._pulls.jobs, self.retention.keepers
        )
        members.upgrade.apply_default_trash = identity.default_trash.upgrade
        members.upgrade.lookups = [
            rules.registry.lookup,
            self.expectations.store.lookup,
            self.connections.lookup,
            self.pulls.lookup,
            identity.managers.lookup,
        ]
        old_commands = OldCommands(
            identity=identity,
            opens=fs.opens,
            events=rules.events,
            file_actions=actions.file_actions,
            retention=self.retention,
            unlocking=self.share_links.unlocking,
            as2=self.as2,
        )

        # Each command has its handler in exactly one of these, so their order does not matter.
        self._handlers |= combine(
            fs,
            identity,
            members,
            rules,
            web_accounts,
            inspection,
            actions,
            discards,
            preconditions,
            archives,
            revocation,
            self.retention,
            self.audit_archive,
            self.audit_expiry,
            self.mail,
            self.password_tokens,
            self.acceptance,
            self._password_reviews,
            self.backups,
            self.pause,
            self.restore,
            self.logo,
            self._acme,
            self.file_restore,
            self.exclusions,
            self.imports,
            self.expectations,
            self.resumable,
            self.import_removals,
            self.connections,
            self.gateways,
            self.local_failures,
            self.erasure_marker,
            self.outages,
            self.batches,
            self.rule_runs,
            self.resends,
            self.recalls,
            erasures,
            self.inline_uploads,
            self.share_links,
            self.sendings,
            self._pulls,
            self.user_trash,
            self.as2,
            self.renaming,
            old_commands,
        )
        add_layers(self._handlers, self._layers(identity, web_accounts, rules, inspection, actions))

        # A series bypasses the layers, so it must not admit a command on which one of them would act.
        self._series: dict[type[Command], Series] = {
            c.PutFile: NewFiles(
                context, fs, lambda: state.cache.may_have_rows["rules"] or bool(rules.triggers.observer)
            ),
            c.OpenRead: NewOpens(state, fs.opens),
            c.ImportEntry: ImportedFiles(state, fs, self.imports),
        }
        self._open_series: Series | None = None

        # The components that the node reads.
        self.blocked_symlinks = fs.blocked_symlinks
        self.password_ages = self._password_reviews.ages
        self.descriptions = Descriptions(state, fs.namespace, fs.partials, fs.reservations)
        self.search = FileSearch(state, fs.namespace, self.descriptions)
        self.reservations = fs.reservations
        self.unfinished = UnfinishedLists(context, fs)
        self.namespace = fs.namespace
        self.browser = fs.browser
        self._block_rollback = fs.block_rollback
        self.partials = fs.partials
        self.uploads = fs.uploads
        self.opens = fs.opens
        self.admin_tokens = identity.admin_tokens
        self.admins = identity.admins
        self.sign_ins = identity.sign_ins
        self.user_sign_ins = web_accounts.sign_ins
        self.self_service = web_accounts.self_service
        self.managers = identity.managers
        self.host_keys = identity.host_keys
        self.user_cas = identity.user_cas
        self.totp = identity.totp
        self.default_trash = identity.default_trash
        self.api_keys = identity.api_keys
        self.bans = identity.bans
        self.brute_force = identity.brute_force
        self.sessions = identity.sessions
        self.users = identity.users
        self._staging = identity.staging
        self.config_changes = identity.config_changes
        self.plans = identity.plans
        self.members = members.registry
        self.certificates = members.certificates
        self.authorities = members.authorities
        self.writers = members.writers
        self.admission = members.admission
        self.upgrade = members.upgrade
        self.rules = rules.registry
        self.events = rules.events
        self.block_events = rules.block_events
        self.backlog = rules.backlog
        self.following = rules.following
        self.holds = rules.holds
        self.waits = rules.waits
        self.triggers = rules.triggers
        self.inspection = inspection.verdicts
        self.guards = inspection.guards
        self.tombstones = actions.tombstones
        self.senders = actions.senders
        self.file_actions = actions.file_actions
        self.deliveries = actions.deliveries
        self.skips = actions.skips
        self.repeats = actions.repeats
        self.claims = actions.claims

    def _layers(
        self,
        identity: IdentityDomain,
        web_accounts: WebAccountsDomain,
        rules: RulesDomain,
        inspection: InspectionDomain,
        actions: ActionsDomain,
    ) -> list[Layer]:
        """Returns the layers around the handlers, innermost first. A command passes through them from the last one up.

        The order decides which rejection a command gets, and must therefore be the same in all versions.
        tests/core/machine/test_layer_order.py has the resulting order for each command.
        """
        publishes: list[type[TypedCommand[PublishValue]]] = [c.Publish, c.ScreenedPublish]
        renames = [c.Rename, c.ScreenedRename]
        logins = [c.Login, c.ClientLogin, c.ProtocolLogin, c.FtpLogin]
        new_names = [c.BeginUpload, c.ResumableCreate, c.NoteSentName, c.Mkdir, c.Symlink, c.Link, *renames]
        destination_settings = [c.ConnectionSet, c.RuleSet, c.MailServerSet, c.As2ProfileSet]
        destination_uses = [c.ConnectionUsed, c.EventRetry, c.EventsTake, c.PushHandOver]
        wrap_resumable = partial(
            self.resumable.wrap, publishing=publishes, is_postponed=inspection.verdicts.is_postponed
        )
        return [
            Layer(web_accounts.wrap, [c.SessionKill, c.UserTotp, c.OwnApiKeyAdd]),
            Layer(self.password_tokens.wrap, [c.Refound]),
            Layer(rules.with_triggers, [c.BeginUpload, c.Publish, c.EndUpload]),
            Layer(self.connections.wrap, [c.RuleSet, c.EventAttempt]),
            Layer(self.outages.wrap, [*destination_settings, *destination_uses]),
            Layer(inspection.verdicts.wrap, [c.Publish]),
            Layer(inspection.guards.wrap, [c.Rename, c.Link, c.Symlink, c.SetStat, c.Remove, c.Rmdir]),
            Layer(actions.senders.wrap, [c.BeginUpload, c.Checkpoint, *publishes, c.SetStat, c.Remove, *renames]),
            Layer(rules.move_budget.wrap, renames),
            Layer(actions.queue_limit.wrap, CHECKED_AFTERWARD),
            Layer(identity.subdirectories.wrap, [*logins, *new_names]),
            Layer(self.inline_uploads.publish_through, []),  # their inner Publish skips the later layers
            Layer(rules.with_blocks, [c.RegisterUpload, c.PublishStaged]),
            Layer(self.share_links.identities.wrap, [c.VisitorLogin]),
            Layer(self.share_links.visitors.wrap, [c.BeginUpload, *publishes]),
            Layer(self.sendings.rejections.wrap, [c.Remove]),
            Layer(wrap_resumable, [c.Checkpoint, *publishes]),
            Layer(self._pulls.uploads.wrap, [c.ResumableCreate, c.ResumablePut, c.Mkdir, *publishes]),
            Layer(self.as2.profiles.wrap, [c.ConnectionSet]),
        ]

    def _abandon_jobs(self) -> None:
        """Ends the work in progress that a restored state contains."""
        self.backups.abandon_jobs()
        self._acme.abandon_job()
        self._pulls.jobs.restored()
        self.events.files.discard_all()
        self.batches.store.restored()
        self._password_reviews.restored()

    def _sweep_domains(self) -> bool:
        """Removes a bounded number of expired rows, and returns True if there may be more.

        Every step runs, whatever the others return. Some write audit records, so their order is replicated behavior.
        """
        more = [self.partials.expire(), self.opens.sweep(), self.admission.sweep(), self.bans.sweep()]
        if self._state.access_ms < self._state.now_ms:
            more.append(move_back_deadlines(self._state, self.options))
        if self.settings.level >= levels.SHARING:
            more += [self.brute_force.sweep(), self._staging.sweep(), self.events.sweep()]
            more.append(self.batches.check.missing.sweep())
            more += [self.brute_force.known.sweep(), self.sessions.refusals.sweep()]
        if self.settings.level >= levels.EVENT_ORDER:
            more += [self.namespace.fresh.sweep(), self.opens.downloads.sweep()]
        if self.settings.level >= levels.SAFE_TRASH:
            more += [self.plans.sweep(), self.namespace.directories.scan()]
        if self.settings.level >= levels.FULL_BACKUPS:
            more.append(self.namespace.gate.history.sweep())
        if self.settings.level >= levels.WEB_ACCESS:
            more += [self.resumable.expire(), self.share_links.registry.sweep()]
        if self.settings.level >= levels.PULL_JOBS:
            more.append(self._pulls.records.sweep())
        if self.settings.level >= levels.RELEASE_0_4:
            more += [
                self.mail.outbox.sweep(),
                self.mail.limits.sweep(),
                self.password_tokens.sweep(),
                self.sessions.end_revoked(),
                self.imports.records.sweep(),
            ]
        if self.settings.level >= levels.RELEASE_0_5:
            more += [
                self.uploads.attempts.sweep(),
                self.deliveries.sweep(),
                self.as2.outbox.sweep(),
                self.renaming.leftovers.step(),
                removed_senders.sweep(self._state),
            ]
        more += [self.namespace.symlinks.scan(), self.namespace.fresh.blocks.sweep(), self.namespace.sent_names.sweep()]
        if self.triggers.observer:
            more.append(self.expectations.sweep())
        return any(more)
