"""Assembles the admin API from its areas, and gives each area the parts of the node that it needs.

A new operation in an existing area needs no change here.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from starlette.routing import Route

from raftmft.core.identity.admins.commands import AdminDid
from raftmft.core.options import SCRUB_KEY
from raftmft.node.admin.admin_tokens import TokensApi
from raftmft.node.admin.admins import AdminsApi
from raftmft.node.admin.api import Call, Operation
from raftmft.node.admin.api_keys import ApiKeysApi
from raftmft.node.admin.audit import AuditApi
from raftmft.node.admin.authority import AuthorityApi
from raftmft.node.admin.backup_targets import BackupTargetsApi
from raftmft.node.admin.backups import BackupsApi
from raftmft.node.admin.bans import BansApi
from raftmft.node.admin.certs import CertsApi
from raftmft.node.admin.check import CheckApi
from raftmft.node.admin.cluster import NodeApi
from raftmft.node.admin.collectors import measure, measure_jobs, measure_targets
from raftmft.node.admin.config import ConfigApi
from raftmft.node.admin.connections import ConnectionsApi
from raftmft.node.admin.context import NodeContext
from raftmft.node.admin.directories import DirectoriesApi
from raftmft.node.admin.doctor import doctor_operation
from raftmft.node.admin.documents import DocumentsApi
from raftmft.node.admin.drills import DrillsApi
from raftmft.node.admin.event_transfers import EventTransfersApi
from raftmft.node.admin.events import EventsApi
from raftmft.node.admin.evidence import EvidenceApi
from raftmft.node.admin.expectations import ExpectationsApi
from raftmft.node.admin.file_restores import FileRestoresApi
from raftmft.node.admin.files import FilesApi
from raftmft.node.admin.ftp import FtpApi
from raftmft.node.admin.gc import GcApi
from raftmft.node.admin.hostkeys import HostKeysApi
from raftmft.node.admin.https import HttpsApi
from raftmft.node.admin.impact import ImpactApi
from raftmft.node.admin.inspection import InspectionApi
from raftmft.node.admin.join_tokens import JoiningApi
from raftmft.node.admin.logo import LogoApi
from raftmft.node.admin.members import MembersApi
from raftmft.node.admin.metrics import Metrics
from raftmft.node.admin.openapi import with_document
from raftmft.node.admin.pull_jobs import PullJobsApi
from raftmft.node.admin.pull_runs import PullRunsApi
from raftmft.node.admin.recreation import RecreationApi
from raftmft.node.admin.reports import ReportsApi
from raftmft.node.admin.restore import RestoreApi
from raftmft.node.admin.resume import ResumeApi
from raftmft.node.admin.retention import RetentionApi
from raftmft.node.admin.reuse import ReuseChecks
from raftmft.node.admin.rules import RulesApi
from raftmft.node.admin.scrub import ScrubApi
from raftmft.node.admin.sessions import SessionsApi
from raftmft.node.admin.share_links import ShareLinksApi
from raftmft.node.admin.sharing import SharingApi
from raftmft.node.admin.sheet import SheetApi
from raftmft.node.admin.status import status_of
from raftmft.node.admin.totp import TotpApi
from raftmft.node.admin.transfers import TransfersApi
from raftmft.node.admin.usage import UsageApi
from raftmft.node.admin.user_cas import UserCasApi
from raftmft.node.admin.user_oidc import UserOidcApi
from raftmft.node.admin.users import UsersApi
from raftmft.node.epoch import Epoch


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
