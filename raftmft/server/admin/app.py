"""Assembles the admin API from its areas, and gives each area the parts of the node that it needs.

A new operation in an existing area needs no change here.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from starlette.routing import Route

from raftmft.core.identity.admins.commands import AdminDid
from raftmft.core.options import SCRUB_KEY
from raftmft.features.accounts.api.api_keys import ApiKeysApi
from raftmft.features.accounts.api.bans import BansApi
from raftmft.features.accounts.api.directories import DirectoriesApi
from raftmft.features.accounts.api.sessions import SessionsApi
from raftmft.features.accounts.api.sharing import SharingApi
from raftmft.features.accounts.api.sheet import SheetApi
from raftmft.features.accounts.api.totp import TotpApi
from raftmft.features.accounts.api.user_cas import UserCasApi
from raftmft.features.accounts.api.user_oidc import UserOidcApi
from raftmft.features.accounts.api.users import UsersApi
from raftmft.features.audit.api import AuditApi
from raftmft.features.audit.evidence_api import EvidenceApi
from raftmft.features.backup.api import BackupTargetsApi
from raftmft.features.backup.recreation_api import RecreationApi
from raftmft.features.backup.restore_api import RestoreApi
from raftmft.features.backup.state_api import BackupsApi
from raftmft.features.connections.api import ConnectionsApi
from raftmft.features.expectations.api import ExpectationsApi
from raftmft.features.pulls.api import PullJobsApi
from raftmft.features.pulls.runs_api import PullRunsApi
from raftmft.features.retention.api import RetentionApi
from raftmft.features.retention.file_restore_api import FileRestoresApi
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.events_api import EventsApi
from raftmft.features.rules.inspection_api import InspectionApi
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.features.share_links.api import ShareLinksApi
from raftmft.features.transfers.api import TransfersApi
from raftmft.features.transfers.events_api import EventTransfersApi
from raftmft.features.transfers.reports_api import ReportsApi
from raftmft.node.api.openapi import with_document
from raftmft.node.api.operations import Call, Operation
from raftmft.node.runtime.epoch import Epoch
from raftmft.server.admin.admin_tokens import TokensApi
from raftmft.server.admin.admins import AdminsApi
from raftmft.server.admin.authority import AuthorityApi
from raftmft.server.admin.certs import CertsApi
from raftmft.server.admin.check import CheckApi
from raftmft.server.admin.cluster import NodeApi
from raftmft.server.admin.collectors import measure, measure_jobs, measure_targets
from raftmft.server.admin.config import ConfigApi
from raftmft.server.admin.context import NodeContext
from raftmft.server.admin.doctor import doctor_operation
from raftmft.server.admin.documents import DocumentsApi
from raftmft.server.admin.drills import DrillsApi
from raftmft.server.admin.files import FilesApi
from raftmft.server.admin.ftp import FtpApi
from raftmft.server.admin.gc import GcApi
from raftmft.server.admin.hostkeys import HostKeysApi
from raftmft.server.admin.https import HttpsApi
from raftmft.server.admin.impact import ImpactApi
from raftmft.server.admin.join_tokens import JoiningApi
from raftmft.server.admin.logo import LogoApi
from raftmft.server.admin.members import MembersApi
from raftmft.server.admin.metrics import Metrics
from raftmft.server.admin.resume import ResumeApi
from raftmft.server.admin.scrub import ScrubApi
from raftmft.server.admin.status import status_of
from raftmft.server.admin.tasks import TasksApi
from raftmft.server.admin.usage import UsageApi


def admin_api(node: NodeContext) -> tuple[list[Operation], list[Route]]:
    """Returns a node's operations, and the routes that need no authentication."""
    state, machine, epoch = node.state, node.state.machine, node.epoch
    about = NodeApi(lambda: status_of(node), node.not_ready, node.view.members, node.not_wanted, epoch.barrier,
                    node.view.states, node.ports.urls)
    members = MembersApi(state, epoch, node.handover, node.redundancy)
    reuse = ReuseChecks(machine, node.presence)
    evidence = EvidenceApi(state, epoch, node.audit_service.reader, node.vault)
    operations = [
        *about.operations(),
        *UsageApi(node).operations(),
        *members.operations(),
        *AuthorityApi(node).operations(),
        *CertsApi(state, epoch, node.renewal, node.handover).operations(),
        *UsersApi(state, epoch).operations(),
        *SheetApi(machine, epoch, node.host_keys.list, node.ports.urls, node.ports.ftp_members.collect).operations(),
        *TotpApi(node.logins.codes).operations(),
        *ApiKeysApi(state, epoch).operations(),
        *UserOidcApi(state, epoch, node.vault).operations(),
        *SessionsApi(state, epoch).operations(),
        *ShareLinksApi(state, epoch, node.settings).operations(),
        *SharingApi(state, epoch).operations(),
        *DocumentsApi(state, epoch, node.vault).operations(),
        *UserCasApi(state, epoch).operations(),
        *DirectoriesApi(state, epoch, node.logins.directories).operations(),
        *RulesApi(state, epoch, node.vault, node.audit_service.reader, node.settings, node.transfers).operations(),
        *EventsApi(state, epoch, reuse, node.audit_service.reader).operations(),
        *ExpectationsApi(state, epoch).operations(),
        *ConnectionsApi(machine, epoch, node.vault, node.settings).operations(),
        *PullJobsApi(machine, epoch, node.pulls).operations(),
        *PullRunsApi(machine, epoch, node.pulls).operations(),
        *InspectionApi(state, epoch, reuse).operations(),
        *BansApi(state, epoch).operations(),
        *ConfigApi(state, epoch).operations(),
        *HostKeysApi(epoch, node.host_keys, node.worker_settings.settled).operations(),
        *HttpsApi(node).operations(),
        *FtpApi(node).operations(),
        *LogoApi(state, epoch).operations(),
        *FilesApi(state, epoch, node.placing, node.locator.who_holds, node.fetcher.read).operations(),
        *RetentionApi(state, epoch, reuse).operations(),
        *FileRestoresApi(node.file_restores).operations(),
        *RecreationApi(node.recreation).operations(),
        *ImpactApi(state, epoch, node.view.facts).operations(),
        *CheckApi(epoch, node.survey, node.view.members, lambda: machine.namespace.all_chunk_totals()[0]).operations(),
        *TasksApi(node.seed.me, node.links, machine, node.tasks).operations(),
        *GcApi(node.gc, machine).operations(),
        *ScrubApi(node.scrubs, node.view.members, lambda: machine.options.get(SCRUB_KEY)).operations(),
        *AuditApi(state, epoch, node.audit_service.reader, node.transfers.pack_filter).operations(),
        *EventTransfersApi(node.transfers).operations(),
        *TransfersApi(state, node.transfers).operations(),
        *evidence.operations(),
        *ReportsApi(state, node.transfers, node.audit_service.reader, evidence.signing_key,
                    node.contents.read).operations(),
        *TokensApi(state, epoch).operations(),
        *AdminsApi(state, epoch, node.vault, node.admin_tls.url).operations(),
        *BackupsApi(state, epoch, node.snapshotter, node.snapshots, node.audit_service.reader).operations(),
        *ResumeApi(machine, epoch, node.unreferenced).operations(),
        *BackupTargetsApi(machine, epoch, node.backups).operations(),
        *RestoreApi(state, epoch, node.backups.access).operations(),
        *JoiningApi(node.inviting).operations(),
        *DrillsApi(epoch, node.faults, members.named).operations(),
        doctor_operation(node.doctor, machine),
    ]
    metrics = Metrics(lambda: measure(node), node.seed.cluster, node.settings.name, lambda: measure_targets(machine),
                      lambda: measure_jobs(node.configuration_monitor.jobs()))
    return with_document([_recorded(one, epoch) for one in operations]), [*about.open_routes(), *metrics.open_routes()]


def _recorded(operation: Operation, epoch: Epoch) -> Operation:
    """Wraps an operation that has a `deed`, so that a call from the panel is audited before its handler runs."""
    async def handler(call: Call) -> Any:
        if call.caller.ticket:
            await epoch.value(AdminDid(operation.deed.format(**call.path), call.actor))
        return await operation.handler(call)

    return replace(operation, handler=handler) if operation.deed else operation
