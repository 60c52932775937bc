"""The cluster record: the ID of the current cluster, stored outside the data volumes.

Volumes alone cannot tell a first installation from the loss of all volumes, or the current cluster from the one that a
recovery or restore has replaced. With the record, no pod creates a cluster while one is recorded, and a member of any
other cluster does not start. Members write the record if there is none. Only `recover` and `restore` overwrite it, and
only an administrator deletes it.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Protocol

from raftmft.cluster.certificates import write_file
from raftmft.errors import ConfigError, RaftmftError

RECORD = "RAFTMFT_CLUSTER_RECORD"
CONFIG_MAP = "configmap:"
MAX_ID_CHARS = 64


class RecordUnavailable(RaftmftError):
    """The record could not be read or written, so it is unknown whether a cluster exists."""


class ClusterRecord(Protocol):
    """The methods block, and raise RecordUnavailable."""

    @property
    def delete_command(self) -> str:
        """The command with which an administrator deletes the record."""

    def read(self) -> str:
        """Returns the recorded cluster ID, or "" if there is none."""

    def write(self, cluster_id: str) -> None:
        """Records this cluster durably, in place of any other."""


def record_at(location: str) -> ClusterRecord | None:
    """Returns the record that RAFTMFT_CLUSTER_RECORD names, or None if that is empty. Raises ConfigError."""
    if location.startswith(CONFIG_MAP) and location != CONFIG_MAP:
        return ConfigMapRecord(location.removeprefix(CONFIG_MAP))
    if location.startswith("/"):
        return FileRecord(Path(location))
    if location:
        raise ConfigError(f"{RECORD} must be the absolute path of a file outside the volume, or {CONFIG_MAP}NAME")
    return None


class FileRecord:
    """A file in a directory that all containers share."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @property
    def delete_command(self) -> str:
        """See ClusterRecord."""
        return f"rm {self._path} in a container"

    def read(self) -> str:
        """See ClusterRecord. A missing directory is an error, because it may only be unmounted."""
        try:
            return self._path.read_text(errors="replace").strip()[:MAX_ID_CHARS]
        except OSError as error:
            if isinstance(error, FileNotFoundError) and self._path.parent.is_dir():
                return ""
            raise RecordUnavailable(
                f"the cluster record {self._path} cannot be read ({error.strerror}); mount its directory"
            ) from None

    def write(self, cluster_id: str) -> None:
        """See ClusterRecord."""
        try:
            write_file(self._path, f"{cluster_id}\n".encode(), mode=0o644)
        except OSError as error:
            raise RecordUnavailable(
                f"the cluster record {self._path} cannot be written ({error.strerror}); make its "
                "directory writable for the container's user"
            ) from None


class ConfigMapRecord:
    """A ConfigMap in the pod's namespace. It has no labels and no owner, so Helm and Argo CD leave it alone."""

    def __init__(self, name: str) -> None:
        self._name = name

    @property
    def delete_command(self) -> str:
        """See ClusterRecord."""
        return f"kubectl delete configmap {self._name}"

    def read(self) -> str:
        """See ClusterRecord."""
        try:
            found = self._request("GET") or {}
        except RaftmftError as error:
            raise self._unavailable("read", error) from None
        return str((found.get("data") or {}).get("cluster-id", "")).strip()[:MAX_ID_CHARS]

    def write(self, cluster_id: str) -> None:
        """See ClusterRecord. Unlike a POST, a server-side apply can be permitted for a single name."""
        document = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": self._name},
            "data": {"cluster-id": cluster_id},
        }
        try:
            written = self._request("PATCH", "?fieldManager=raftmft&force=true", document)
        except RaftmftError as error:
            raise self._unavailable("written", error) from None
        if written is None:
            raise self._unavailable("written", "HTTP 404")

    def _request(self, method: str, query: str = "", body: dict[str, Any] | None = None) -> dict[str, Any] | None:
        from raftmft.outbound.kubernetes import KubernetesApi  # slow to import, and needed only in a pod

        api = KubernetesApi()
        return api.request(
            method,
            f"/api/v1/namespaces/{api.namespace}/configmaps/{self._name}{query}",
            body,
            "application/apply-patch+yaml",
        )

    def _unavailable(self, verb: str, cause: object) -> RecordUnavailable:
        return RecordUnavailable(
            f"the cluster record in the ConfigMap {self._name} cannot be {verb} ({cause}); check "
            "that the pod can reach the Kubernetes API, and its role"
        )
