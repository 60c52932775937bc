"""A client for the Kubernetes API, which uses the pod's service account. All calls block."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from raftmft.errors import ConfigError, RaftmftError
from raftmft.text.addresses import address_text

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
REQUEST_TIMEOUT_S = 10.0
MERGE_PATCH = "application/merge-patch+json"


class AccessDenied(RaftmftError):
    """The API server rejected the service account. Uninstalling causes this, because it deletes account and role."""


class Conflict(RaftmftError):
    """The resource has changed since it was read."""


class KubernetesApi:
    """The API server of this pod's cluster. Raises ConfigError outside Kubernetes."""

    def __init__(self, account: Path = ACCOUNT) -> None:
        if not (host := os.environ.get("KUBERNETES_SERVICE_HOST")):
            raise ConfigError("this is not a Kubernetes pod")
        self._server = address_text(host, int(os.environ.get("KUBERNETES_SERVICE_PORT", "443")))
        self._account = account

    @property
    def namespace(self) -> str:
        """The pod's namespace. Raises RaftmftError."""
        try:
            return (self._account / "namespace").read_text().strip()
        except OSError as error:
            raise RaftmftError(str(error)) from None

    def stateful_set_path(self, name: str) -> str:
        """Returns the path of a StatefulSet in the pod's namespace. Raises RaftmftError."""
        return f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/{name}"

    def request(
        self, method: str, path: str, body: dict[str, Any] | None = None, content_type: str = "application/json"
    ) -> dict[str, Any] | None:
        """Returns the response, or None if the resource does not exist.

        Raises AccessDenied, Conflict or RaftmftError. The message is only the cause, such as "HTTP 403".
        """
        from raftmft.outbound import https  # slow to import, and needed only in a pod

        try:
            token = (self._account / "token").read_text().strip()  # the kubelet replaces it before it expires
            with https.new_session() as session:
                session.trust_env = False  # the token must not go through a proxy
                answer = session.request(
                    method,
                    f"https://{self._server}{path}",
                    data=None if body is None else json.dumps(body),
                    headers={"Authorization": f"Bearer {token}", "Content-Type": content_type},
                    verify=str(self._account / "ca.crt"),
                    timeout=REQUEST_TIMEOUT_S,
                )
            if answer.status_code == 404:
                return None
            if not answer.ok:
                kinds = {401: AccessDenied, 403: AccessDenied, 409: Conflict}
                raise kinds.get(answer.status_code, RaftmftError)(f"HTTP {answer.status_code}")
            return dict(answer.json())
        except (OSError, ValueError, TypeError) as error:
            raise RaftmftError(str(error)) from None
