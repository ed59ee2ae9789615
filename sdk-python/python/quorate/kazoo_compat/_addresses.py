"""Paths and lists of hosts as kazoo accepts them, in the form that Quorate needs.

Not here: which characters a path may have. The client checks that.
"""

from __future__ import annotations

from collections.abc import Iterable


def absolute(path: str, sequence: bool = False) -> str:
    """Returns the path with one slash before each name.

    With ``sequence`` a slash at the end stays, so that the number becomes the whole name.
    """
    if not isinstance(path, str):
        raise TypeError(f"path must be a str, not {type(path).__name__}")
    names = [name for name in path.split("/") if name]
    if "." in names or ".." in names:
        raise ValueError(f"relative paths aren't allowed: {path}")

    if sequence and path.endswith("/"):
        names.append("")
    return "/" + "/".join(names)


def joined(hosts: str | Iterable[str]) -> str:
    """Returns the hosts as one string. The last item of a list may be the chroot."""
    if isinstance(hosts, str):
        return hosts
    items = [host.strip() for host in hosts]
    chroot = items.pop() if items and items[-1].startswith("/") else ""
    return ",".join(items) + chroot


def chroot_of(hosts: str) -> str:
    """Returns the prefix of all paths, which is empty if there is none."""
    if hosts.startswith("unix:"):
        return ""
    addresses = hosts.partition("?")[0].rpartition("://")[2]
    return absolute(addresses.partition("/")[2].strip()).rstrip("/")


def quorate_endpoints(hosts: str) -> str:
    """Returns the endpoints for kazoo's hosts: ZooKeeper's port 2181 becomes Quorate's 2281."""
    if "://" in hosts or hosts.startswith("unix:"):
        return hosts
    location, question, parameters = hosts.partition("?")

    endpoints = []
    for host in location.partition("/")[0].split(","):
        address = host.strip().removesuffix(":2181")
        if not address:
            raise ValueError(f"a host is missing in {location!r}: write host:port,host:port/chroot")
        endpoints.append(address if ":" in address else f"{address}:2281")
    return ",".join(endpoints) + chroot_of(hosts) + question + parameters
