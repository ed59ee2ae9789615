"""ACLs in the form of kazoo."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from ..acl import digest

LETTERS = {"r": 1, "w": 2, "c": 4, "d": 8, "a": 16}


class Permissions:
    READ = 1
    WRITE = 2
    CREATE = 4
    DELETE = 8
    ADMIN = 16
    ALL = 31


class Id(NamedTuple):
    scheme: str
    id: str


class ACL(NamedTuple):
    perms: int
    id: Id

    @property
    def acl_list(self) -> list[str]:
        if self.perms == Permissions.ALL:
            return ["ALL"]
        names = ("READ", "WRITE", "CREATE", "DELETE", "ADMIN")
        return [name for name in names if self.perms & getattr(Permissions, name)]

    def __repr__(self) -> str:
        return f"ACL(perms={self.perms}, acl_list={self.acl_list}, id={self.id!r})"


ANYONE_ID_UNSAFE = Id("world", "anyone")
AUTH_IDS = Id("auth", "")
OPEN_ACL_UNSAFE = [ACL(Permissions.ALL, ANYONE_ID_UNSAFE)]
CREATOR_ALL_ACL = [ACL(Permissions.ALL, AUTH_IDS)]
READ_ACL_UNSAFE = [ACL(Permissions.READ, ANYONE_ID_UNSAFE)]


def make_digest_acl_credential(username: str, password: str) -> str:
    """Returns user and hash, as the id of an ACL has them."""
    return digest(username, password, "").removeprefix("digest:").removesuffix(":")


def make_acl(
    scheme: str,
    credential: str,
    read: bool = False,
    write: bool = False,
    create: bool = False,
    delete: bool = False,
    admin: bool = False,
    all: bool = False,
) -> ACL:
    permissions = read * 1 | write * 2 | create * 4 | delete * 8 | admin * 16
    return ACL(Permissions.ALL if all else permissions, Id(scheme, credential))


def make_digest_acl(
    username: str,
    password: str,
    read: bool = False,
    write: bool = False,
    create: bool = False,
    delete: bool = False,
    admin: bool = False,
    all: bool = False,
) -> ACL:
    credential = make_digest_acl_credential(username, password)
    return make_acl("digest", credential, read, write, create, delete, admin, all)


def to_lines(acl: Iterable[ACL] | None) -> list[str]:
    """ACL entries as ``quorate`` has them."""
    lines = []
    for entry in acl or ():
        if not hasattr(entry, "perms"):
            raise TypeError(f"an ACL must be a list of ACL objects, but it has {entry!r}")
        letters = "".join(letter for letter, bit in LETTERS.items() if entry.perms & bit)
        lines.append(f"{entry.id.scheme}:{entry.id.id}:{letters}")
    return lines


def from_lines(lines: Iterable[str]) -> list[ACL]:
    entries = []
    for line in lines:
        identity, _, letters = line.rpartition(":")
        scheme, _, id = identity.partition(":")
        entries.append(ACL(sum(LETTERS[letter] for letter in letters), Id(scheme, id)))
    return entries
