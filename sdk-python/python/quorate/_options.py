"""Options of connections and new znodes, in the form that the native part takes."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._convert import Seconds, file_path, milliseconds

if TYPE_CHECKING:
    from ._native import CreateOptions

File = str | os.PathLike[str]


@dataclass(frozen=True, slots=True)
class Tls:
    """Certificates. Each is the path of a file, or the PEM text itself as bytes."""

    ca: File | bytes | None = None
    """The certificate of the CA that has signed the nodes' certificates."""
    cert: File | bytes | None = None
    """The client's certificate."""
    key: File | bytes | None = None
    """The client's private key."""
    server_name: str | None = None
    """The name that the nodes' certificates must have, if it isn't the host's."""

    def options(self) -> dict[str, Any]:
        options: dict[str, Any] = {"server_name": self.server_name}
        for name, value in (("ca", self.ca), ("cert", self.cert), ("key", self.key)):
            is_pem = isinstance(value, bytes)
            options[f"{name}_pem"] = value if is_pem else None
            options[f"{name}_file"] = None if value is None or isinstance(value, bytes) else file_path(value)
        return options


def connection_string(endpoints: str | Sequence[str] | None, namespace: str | None) -> str | None:
    if endpoints is not None and not isinstance(endpoints, str):
        hosts = list(endpoints)
        if not hosts or not all(isinstance(host, str) for host in hosts):
            raise TypeError("endpoints must be a connection string, or a list of addresses as host:port")
        endpoints = ",".join(hosts)
    if namespace is None:
        return endpoints
    if endpoints is None:
        raise ValueError("namespace needs endpoints; without them the namespace is part of the connection string")
    scheme, separator, rest = endpoints.rpartition("://")
    hosts_part, question, parameters = rest.partition("?")
    if hosts_part.startswith("unix:") or "/" in hosts_part.rstrip("/"):
        raise ValueError(f"namespace can't be added to {endpoints}, which has a path already")
    return f"{scheme}{separator}{hosts_part.rstrip('/')}/{namespace.strip('/')}{question}{parameters}"


def connect_options(
    *,
    context: str | None = None,
    timeout: Seconds | None = None,
    operation_timeout: Seconds | None = None,
    connect_timeout: Seconds | None = None,
    token: str | None = None,
    digest: tuple[str, str] | None = None,
    credentials: Iterable[tuple[str, bytes]] = (),
    tls: Tls | None = None,
    sessionless: bool = False,
    reopen: bool | None = None,
    cluster: str | None = None,
    background: bool = False,
) -> dict[str, Any]:
    all_credentials = list(credentials)
    if token is not None:
        # A secret that was read from a file often ends with a newline.
        all_credentials.append(("token", token.strip().encode()))
    if digest is not None:
        if isinstance(digest, str) or len(digest) != 2:
            raise TypeError("digest must be a tuple of user and password")
        user, password = digest
        all_credentials.append(("digest", f"{user}:{password}".encode()))
    return {
        "context": context,
        "timeout_ms": milliseconds("timeout", timeout),
        "operation_timeout_ms": milliseconds("operation_timeout", operation_timeout),
        "connect_timeout_ms": milliseconds("connect_timeout", connect_timeout),
        "credentials": all_credentials,
        "tls": None if tls is None else tls.options(),
        "sessionless": sessionless,
        "reopen": reopen,
        "background": background,
        "cluster": None if cluster is None else bytes.fromhex(cluster),
    }


def holder_meta(meta: Any) -> Any:
    """By default a holder is described by its host, process and program, as on the command line."""
    if meta is not None:
        return meta
    return {"host": socket.gethostname(), "pid": os.getpid(), "program": _program()}


def _program() -> str:
    """Returns the name of the script, of the package that ``-m`` runs, or of the interpreter."""
    script = sys.argv[0] if sys.argv else ""
    if script in ("", "-", "-c"):
        script = sys.executable or "python"
    folder, name = os.path.split(script)
    # A file's name needn't be UTF-8.
    return (os.path.basename(folder) if name == "__main__.py" else name).encode(errors="replace").decode()


def create_options(
    ephemeral: bool, container: bool, ttl: Seconds | None, sequential: bool, acl: Iterable[str]
) -> CreateOptions:
    if ephemeral + container + (ttl is not None) > 1:
        raise ValueError("ephemeral, container and ttl exclude each other")
    if isinstance(acl, str):
        raise TypeError("acl must be a list of entries such as 'world:anyone:r', not a str")
    mode = "ephemeral" if ephemeral else "container" if container else "ttl" if ttl is not None else "persistent"
    return mode, milliseconds("ttl", ttl) or 0, sequential, list(acl)
