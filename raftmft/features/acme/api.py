"""Admin API operations for ACME."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from raftmft.core.acme.commands import AcmeKeepAccount, AcmeRenew, AcmeSet
from raftmft.core.acme.orders import IS_OFF
from raftmft.core.acme.state import EAB_KEY, AcmeState
from raftmft.core.audit.formats import iso
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.features.acme import model
from raftmft.features.acme.health import health_of, warnings_of
from raftmft.features.acme.service import AcmeService
from raftmft.features.base import Node
from raftmft.node.api.attention import named
from raftmft.node.api.fields import Field, fields_of, read_resource, validating
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.api.pasted import refuse_file_reference
from raftmft.node.api.previews import Previews
from raftmft.node.config.impact import Impact
from raftmft.node.runtime.errors import BadRequest, Rejected

DISABLING = (
    "HTTPS and FTPS return to the cluster's certificate, which browsers and partners do not trust, on each "
    "host without the setting https_certificate"
)
SAME_BINDING = (
    "the key ID is unchanged, so the account is kept; if the ID was changed with version 0.4.0, which "
    "ignored that, run raftmft https acme renew --new-account"
)
_SETTINGS = {**dict.fromkeys(model.Acme.fields(), str), "names": [str], "agree_terms": bool, "dns_wait_s": int}
_ACME = {
    "state": str,
    "problem": str,
    "warnings": [str],
    "settings": (_SETTINGS, None),
    "account_url": str,
    "certificate": ({"names": [str], "directory": str, "expires": str}, None),
    "next_order": (str, None),
    "order": ({"member": str, "step": str}, None),
    "failures": int,
    "renewal_window": ({"start": str, "end": str, "explanation_url": str}, None),
}
_BODY = (*fields_of(model.Acme), Field("eab_key", "text", f"{model.EAB_KEY_HELP}; it is never shown"))
_NEW_ACCOUNT = Field("new_account", "flag", "replace the account key, and register the new one")
_KEEP_ACCOUNT = Field("keep_account", "flag", "withdraw a new_account that the CA has not accepted")


class AcmeApi(Previews):
    """The operations behind `raftmft https acme`."""

    def __init__(self, node: Node, service: AcmeService) -> None:
        super().__init__(node.state, node.epoch)
        self._node = node
        self._service = service

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        path = f"{V1}/https/acme"
        return [
            ApiOperation(
                "GET",
                path,
                "Show the settings of ACME, the certificate, and the state: off, ordering, waiting, failed or valid",
                self._show,
                _ACME,
            ),
            ApiOperation(
                "PATCH",
                path,
                "Enable ACME or set the given fields, and begin an order if one is needed",
                self._enable,
                _ACME,
                body=_BODY,
            ),
            ApiOperation("DELETE", path, "Disable ACME, and delete its certificate and keys", self._disable, {}),
            ApiOperation(
                "POST",
                f"{path}/renew",
                "Begin to order a new certificate",
                self._renew,
                _ACME,
                body=(_NEW_ACCOUNT, _KEEP_ACCOUNT),
            ),
            self._route("https acme disable", ADMIN, self._preview),
        ]

    async def _show(self, _: Call) -> Any:
        own = await self._service.members_with_own_certificate() if (await self._read()).spec else []
        acme = self._service.state()
        now_ms = self._node.driver.cluster_time_ms()
        health = health_of(acme, self._machine.settings.is_paused, now_ms)
        certificate = acme.certificate
        warning = own and (
            f"the setting https_certificate takes precedence on {named('member', own)}; to use the ACME "
            "certificate there, remove it and restart the node"
        )
        return {
            "state": health.state,
            "problem": health.problem,
            "warnings": ([warning] if warning else []) + warnings_of(acme),
            "settings": model.Acme.defaults() | acme.spec if acme.spec else None,
            "account_url": acme.account_url if acme.has_account else "",
            "renewal_window": acme.window
            and {
                "start": iso(acme.window.start_ms),
                "end": iso(acme.window.end_ms),
                "explanation_url": acme.window.explanation_url,
            },
            "certificate": certificate
            and {"names": certificate.names, "directory": certificate.directory, "expires": iso(certificate.end_ms)},
            "next_order": iso(max(acme.next_order_ms(now_ms), now_ms)) if acme.spec and not acme.job else None,
            "order": await self._order(acme),
            "failures": acme.failure.number if acme.failure else 0,
        }

    async def _order(self, acme: AcmeState) -> dict[str, str] | None:
        if (job := acme.job) is None:
            return None
        member = self._machine.members.get(job.member)
        progress = await self._service.jobs.progress_of(job.member, job.job, job.attempt)
        return {"member": member.name if member else "", "step": progress["step"] if progress else "starting"}

    async def _enable(self, call: Call) -> Any:
        before = await self._read()
        refuse_file_reference(call, "eab_key", "raftmft https acme enable")
        with validating():
            spec = model.changed(before.spec, read_resource(model.Acme, call.body))
            key = model.read_eab_key(call.body["eab_key"], spec) if call.body.get("eab_key") else b""
        sealed = bytes.fromhex(before.sealed_eab_key) if model.has_same_binding(before.spec, spec) else b""
        if key:
            sealed = await self._node.vault.seal(EAB_KEY, key)
        if spec["eab_kid"] and not sealed and not before.is_bound_as(spec):
            raise BadRequest("the external account needs its key (--eab-key-file)")
        await self._epoch.value(AcmeSet(json.dumps(spec), sealed, call.actor))
        about = await self._start(call)
        if key and model.has_same_binding(before.spec, spec) and self._keeps_account(before):
            about["warnings"].append(SAME_BINDING)
        return about

    def _keeps_account(self, acme: AcmeState) -> bool:
        is_lost = acme.certificate is not None and self._service.state().certificate is None  # in a restore
        return acme.has_account and not acme.needs_other_account and not is_lost

    async def _renew(self, call: Call) -> Any:
        is_new = call.body.get("new_account", False)
        is_kept = call.body.get("keep_account", False)
        if is_new and is_kept:
            raise BadRequest("give either --new-account or --keep-account")
        await self._epoch.value(AcmeKeepAccount(call.actor) if is_kept else AcmeRenew(is_new, call.actor))
        return await self._start(call)

    async def _start(self, call: Call) -> Any:
        with suppress(RaftmftError):  # the leader starts it a little later
            await self._service.start_if_due()
        return await self._show(call)

    async def _disable(self, call: Call) -> Any:
        await self._preview(call)
        return await self._epoch.value(AcmeSet("", actor=call.actor))

    async def _preview(self, _: Call) -> Impact:
        if not (acme := await self._read()).spec:
            raise Rejected(Code.NOT_FOUND, IS_OFF)
        warnings = [f"{DISABLING}."] if acme.certificate else []
        return Impact(warnings=[*warnings, "Deletes the account key and the certificate, which no export contains."])

    async def _read(self) -> AcmeState:
        await self._epoch.barrier()
        return AcmeState.read(self._machine.settings)
