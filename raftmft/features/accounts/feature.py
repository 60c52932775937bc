"""Declares accounts, and the credentials and restrictions that apply to all of them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from raftmft.core.identity.access.fields import DIRECTORY, FOLDER, GROUP, USER
from raftmft.core.identity.commands import Arrange
from raftmft.features.accounts import (
    access_document,
    banned_users,
    expiries,
    export,
    group_policies,
    name_references,
    short_passwords,
)
from raftmft.features.accounts.api.api_keys import ApiKeysApi
from raftmft.features.accounts.api.bans import BansApi
from raftmft.features.accounts.api.bulk_invitations import BulkInvitationsApi
from raftmft.features.accounts.api.client_certificates import ClientCertificatesApi
from raftmft.features.accounts.api.defaults import DefaultsApi
from raftmft.features.accounts.api.directories import DirectoriesApi
from raftmft.features.accounts.api.invitations import InvitationsApi
from raftmft.features.accounts.api.previews import AccountPreviews
from raftmft.features.accounts.api.renaming import RenamingApi
from raftmft.features.accounts.api.sessions import SessionsApi
from raftmft.features.accounts.api.sharing import SharingApi
from raftmft.features.accounts.api.sheet import SheetApi
from raftmft.features.accounts.api.temporary_users import TemporaryUsersService
from raftmft.features.accounts.api.totp import TotpApi
from raftmft.features.accounts.api.user_cas import UserCasApi
from raftmft.features.accounts.api.user_import import UserImportApi
from raftmft.features.accounts.api.user_oidc import UserOidcApi
from raftmft.features.accounts.api.users import UsersApi
from raftmft.features.accounts.directory_monitor import DirectoryMonitor, failing_directories
from raftmft.features.accounts.grant_checks import stored_placeholders
from raftmft.features.accounts.login_check.api import LoginCheckApi
from raftmft.features.accounts.missing_directories import MissingDirectories
from raftmft.features.accounts.model import Ban, ProviderInFile, UserCa, UserProviderInFile
from raftmft.features.accounts.password_expiry import PasswordReviewer
from raftmft.features.accounts.placeholder_monitor import PlaceholderMonitor
from raftmft.features.accounts.web.password_links import PasswordLinks, unavailable_resets
from raftmft.features.accounts.web.self_service import SelfService
from raftmft.features.accounts.web.sign_ins import SignIns
from raftmft.features.accounts.web.single_sign_on import SingleSignOn
from raftmft.features.base import Feature, Node
from raftmft.node.api.attention import AttentionEntry, count_of
from raftmft.node.api.expiries import ExpirySearch
from raftmft.node.api.operations import ApiOperation
from raftmft.node.auth.directory.model import DirectoryInFile, DirectoryModel
from raftmft.node.config.plan import ConfigPlan
from raftmft.node.config.sections import Omission, Section
from raftmft.node.config.tenants import MODELS, Grant, UserInFile
from raftmft.node.egress.proxies import optional_proxy
from raftmft.node.runtime.tasks import Task
from raftmft.wire.worker.https_logins import SIGN_IN

GAUGES = {
    "directories_failing": "LDAP directories with a server that is unavailable to some member",
}


def _sheets(node: Node) -> SheetApi:
    ports = node.ports
    return SheetApi(
        node.state.machine, node.epoch, node.host_keys.list, ports.urls, ports.ftp_members.collect, ports.gateways
    )


class AccountsFeature(Feature):
    """Users, groups, folders and LDAP directories. server/documents/planning.py plans them before all else."""

    sections = {
        "folders": Section(MODELS[FOLDER], "shared folders, by name", partial(export.export_tenants, FOLDER)),
        "groups": Section(MODELS[GROUP], "groups, by name", partial(export.export_tenants, GROUP)),
        "directories": Section(
            DirectoryInFile, "LDAP directories, by name", partial(export.export_tenants, DIRECTORY), needs_admin=True
        ),
        "users": Section(UserInFile, "users, by name", partial(export.export_tenants, USER)),
    }
    exported_tables = ("users", "user_keys", "totp", "terms", "folders", "memberships", "grants")
    omissions = (
        Omission(
            "api_keys",
            "API keys of users",
            "SELECT DISTINCT users.name FROM api_keys JOIN users USING (uid)",
            "create new ones with raftmft user api-key create",
        ),
        Omission(
            "recovery_codes",
            "recovery codes of users",
            "SELECT DISTINCT name FROM recovery_codes JOIN users USING (uid)",
            "on another cluster, the users create new ones on their Account page",
        ),
    )
    forms = {**MODELS, "grant": Grant, "directory": DirectoryModel}
    panel = "defaults"
    gauges = GAUGES
    omitted_secrets = staticmethod(export.secrets_of_tenants)
    stored_placeholders = staticmethod(stored_placeholders)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._monitor = DirectoryMonitor(
            node.logins.directories, node.outages, lambda: self._machine.settings.is_paused
        )
        node.state.subscribe(self._monitor.configuration_changed, (Arrange,))
        self._missing = MissingDirectories(node.state, node.epoch, node.is_leader)
        self._temporary_users = TemporaryUsersService(node.state, node.epoch)
        self._password_reviewer = PasswordReviewer(node.state, node.epoch, node.me)
        self._placeholders = PlaceholderMonitor(node.state, node.features.kinds)

    def tasks(self) -> list[Task]:
        return [
            Task("directory-checks", self._monitor.run),
            self._missing.task(),
            self._temporary_users.task(),
            self._password_reviewer.task(),
            Task("placeholder-checks", self._placeholders.run),
        ]

    async def find_expiries(self, search: ExpirySearch) -> None:
        await expiries.find_all(search)

    def operations(self) -> list[ApiOperation]:
        node = self._node
        state = node.state
        epoch = node.epoch
        kinds = node.features.kinds
        sheet = _sheets(node)
        invitations = InvitationsApi(self._machine, epoch, node.vault, node.me, node.ports.urls)
        return [
            *UsersApi(state, epoch, kinds, lambda: bool(node.ports.urls())).operations(),
            self._temporary_users.operation(),
            *sheet.operations(),
            *TotpApi(self._machine, node.logins.codes).operations(),
            *ApiKeysApi(state, epoch).operations(),
            *SessionsApi(state, epoch).operations(),
            *SharingApi(state, epoch, kinds, lambda: bool(node.ports.urls())).operations(),
            *invitations.operations(),
            *BulkInvitationsApi(self._machine, epoch, invitations).operations(),
            *DefaultsApi(state, epoch).operations(),
            *ClientCertificatesApi(self._machine, epoch).operations(),
            *LoginCheckApi(self._machine, epoch, node.logins.directories, node.ports.is_served).operations(),
            *DirectoriesApi(state, epoch, node.logins.directories).operations(),
            *RenamingApi(state, epoch, node.vault).operations(),
            *AccountPreviews(state, epoch, kinds).operations(),
            *UserImportApi(state, epoch).operations(),
        ]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        yield from failing_directories(self._machine, self._node.outages)
        yield from self._missing.attention()
        yield from self._placeholders.attention()

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return {"directories_failing": count_of(status, "directory")}


class SignInFeature(Feature):
    """Certificate authorities for users, bans, single sign-on, and the sign-ins and self-service of the web client."""

    sections = {
        "user_cas": Section(UserCa, "certificate authorities for user logins, by name", export.export_user_cas),
        "bans": Section(Ban, "permanent bans, by address or network", export.export_bans),
        "oidc": Section(
            ProviderInFile, "the OpenID Connect provider", export.export_provider, needs_admin=True, is_named=False
        ),
        "user_oidc": Section(
            UserProviderInFile,
            "the users' OpenID Connect provider",
            export.export_user_provider,
            needs_admin=True,
            is_named=False,
        ),
    }
    exported_tables = ("user_cas", "revoked_proofs", "bans", "provider", "user_provider")
    omissions = (
        Omission(
            "bans",
            "temporary bans",
            "SELECT network FROM bans WHERE until_ms > (SELECT time_ms FROM clock)",
            "see raftmft ban list",
        ),
        Omission(
            "revoked_proofs",
            "revocations of removed certificate authorities",
            "SELECT DISTINCT authority FROM revoked_proofs WHERE authority NOT IN (SELECT fingerprint FROM user_cas)",
            "revoke them again if you add such an authority",
        ),
        Omission(
            "user_subjects",
            "identities that are bound to users",
            "SELECT name FROM user_subjects JOIN users USING (uid)",
            "another cluster binds each user at the first single sign-on",
        ),
    )
    omitted_secrets = staticmethod(export.secrets_of_providers)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        state = node.state
        epoch = node.epoch
        logins = node.logins
        https = node.https_services
        self._sign_ins = sign_ins = SignIns(state, epoch, logins)
        https.logins.verifiers[SIGN_IN] = sign_ins.verify
        https.handlers += [
            sign_ins,
            SelfService(state, epoch, logins, sign_ins),
            SingleSignOn(state, epoch, logins, sign_ins, node.vault, node.keys.present, optional_proxy(node.settings)),
        ]
        self._password_links = PasswordLinks(
            self._machine, epoch, logins, sign_ins, node.vault, node.me, lambda user: _sheets(node).of(user)
        )
        https.handlers.append(self._password_links)

    @staticmethod
    def plan(plan: ConfigPlan) -> None:
        access_document.plan_all(plan)
        group_policies.warn_in_plan(plan)
        for line in name_references.warnings_for_steps(plan.stored.view, plan.steps):
            plan.warn(line)
        short_passwords.report_in_plan(plan)

    def tasks(self) -> list[Task]:
        return [Task("web-sign-ins", self._sign_ins.run), Task("password-resets", self._password_links.requests.run)]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        yield from banned_users.attention(self._machine, now_ms)
        yield from unavailable_resets(self._machine)
        yield from short_passwords.attention(self._machine)

    def operations(self) -> list[ApiOperation]:
        state = self._node.state
        epoch = self._node.epoch
        return [
            *UserOidcApi(state, epoch, self._node.vault).operations(),
            *UserCasApi(state, epoch).operations(),
            *BansApi(state, epoch).operations(),
        ]
