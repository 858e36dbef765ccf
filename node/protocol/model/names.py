"""Validation of repository names, refs, object names and node IDs. All input (HTTP, AMQP, command
line) is checked here.

Refs follow git-check-ref-format(1). The rules for repository names are much stricter, because those
names become paths.

    NameRefused
    ├── BadRepositoryName
    ├── BadRefName
    └── BadIdentifier
"""

import re
from dataclasses import dataclass, field
from functools import lru_cache

from node.protocol.model.ids import Digest, NodeId, Oid, OwnerId, RefName, RepoId, TxnId
from node.protocol.model.object_format import OID_PATTERN

STANDARD_NAMESPACES = ("refs/heads/", "refs/tags/", "refs/notes/")

REFUSED_NAMESPACES = {
    "replace": "replacement refs change what other commits appear to contain",
    **dict.fromkeys(
        ("remotes", "prefetch", "stash", "bisect", "rewritten", "worktree"),
        "it is local to one clone",
    ),
    "original": "it holds the history that git filter-branch removed",
    "pull": "it is reserved for pull requests",
    "for": "it only opens a proposal, which must be the one ref of its push",
    **dict.fromkeys(("merge-requests", "changes"), "it belongs to another server's code review"),
    **dict.fromkeys(("home", "conflicts"), "it is reserved for gitquorum"),
}
"""Maps each forbidden namespace (ignoring case) to the reason.
Never add one, because stored changes are checked too (U1)."""

HIDDEN_PREFIX = "refs/home/"
CONFLICTS_PREFIX = "refs/conflicts/"
NODE_PREFIXES = (HIDDEN_PREFIX, CONFLICTS_PREFIX)
"""Nodes write refs with these prefixes for outposts (``outpost_refs.py``)."""

REF_NAME_LENGTH_MAX = 1024
_HIDDEN_LENGTH_MAX = REF_NAME_LENGTH_MAX + 16

RESTORE_KEY_PREFIX = "restore-"
"""The prefix of the idempotency key that ``gitquorum restore`` uses to create a repository.
It permits legacy names."""
RESTORED_REFS_OPTION = b"restored-refs"
"""The push option with which ``gitquorum restore`` writes saved refs. Webhooks do not report them
as new, so only a cluster admin may use the option."""
RESTORED_PUSH_KEY_PREFIX = "restored "
"""Marks such a push in history. Clients' keys never contain a space."""
IMPORTED_REFS_OPTION = b"imported-refs"
"""The push option with which ``gitquorum repo import`` writes refs. It marks the push of a
repository's admin, and has no effect on that of anybody else."""
IMPORTED_PUSH_KEY_PREFIX = "imported "
RESTORE_HEADER = "X-Gitquorum-Restore"
"""Marks the uploads of ``gitquorum restore``, which may exceed the limits on size. Only a cluster
admin gains anything by it."""
PUSH_MIRROR_HEADER = "X-Gitquorum-Push-Mirror"
"""Marks the requests of a push mirror. It is told of withheld refs, because it compares every ref,
and deletes only those that it names."""

REPOSITORY_LENGTH_MAX = 100
"""The longest name of a repository, without its owner. This is GitHub's limit."""
OWNER_LENGTH_MAX = 64
FULL_NAME_LENGTH_MAX = OWNER_LENGTH_MAX + len("/") + REPOSITORY_LENGTH_MAX

_SEGMENT = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_REPOSITORY = re.compile(r"[A-Za-z0-9._][A-Za-z0-9._-]{0,99}")
"""An owner's name cannot begin with a dot, because the node keeps its own folders next to the
owners' folders."""
_NODE_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_TOKEN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}~?")
_TXN_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
_OID = re.compile(OID_PATTERN)
_DIGEST = re.compile(r"[0-9a-f]{64}")
_REF_FORBIDDEN = re.compile(r"[\x00-\x20\x7f~^:?*\[\\]|\.\.|@\{|//")
_REF_PART = re.compile(r"/\.|\.lock(?:/|\Z)")
_SURROGATE = re.compile("[\ud800-\udfff]")
# The temporary refs of an import or a restore that needs several pushes. To the protocol they are
# ordinary refs.
INCOMPLETE_PREFIXES = "refs/gitquorum/incomplete/", "refs/notes/gitquorum/incomplete/"
"""A ref with one of these prefixes marks an unfinished import or restore. The next part of the
ref's name is ``import`` or ``restore``. The second prefix occurs only in stored repositories."""

PIECES_PREFIXES = "refs/gitquorum/pieces/", "refs/notes/gitquorum/pieces/"
"""Prefixes of the refs that hold the pieces of a large update.
These refs do not mark the repository as incomplete."""

TEMPORARY_PREFIXES = (*INCOMPLETE_PREFIXES, *PIECES_PREFIXES)


class NameRefused(ValueError):
    """An invalid name. Nothing was changed, and a retry with the same name cannot help."""


class BadRepositoryName(NameRefused):
    """The name is not of the form ``owner/name``, or has invalid characters."""


class BadRefName(NameRefused):
    """git would not accept the ref name, or it is in a refused namespace."""


class BadIdentifier(NameRefused):
    """A node ID, transaction ID, oid, digest or token name is malformed."""


@dataclass(frozen=True, slots=True)
class RepositoryName:
    """``owner/name`` as the creator spelled it. ``key`` is the register's ID."""

    owner: str
    name: str
    key: RepoId = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "key", f"{self.owner}/{self.name}".lower())

    @classmethod
    @lru_cache(maxsize=1024)
    def parse(cls, text: str) -> RepositoryName:
        """Parse ``owner/name``.

        Raises:
            BadRepositoryName: the message says which rule was broken.
        """
        owner, slash, name = text.partition("/")
        if not slash or "/" in name:
            raise BadRepositoryName(
                "invalid repository name: must be owner/name, with exactly one slash"
            )
        _check_segment("owner", owner)
        _check_repository(name)
        return cls(owner, name)

    @classmethod
    def new(cls, text: str) -> RepositoryName:
        """Parse the name of a new repository.
        It must not end in a dot, although earlier releases allowed such names."""
        found = cls.parse(text)
        _check_last("owner", found.owner)
        _check_last("repository", found.name)
        return found

    @property
    def owner_id(self) -> OwnerId:
        return OwnerId(self.owner.lower())

    def __str__(self) -> str:
        return f"{self.owner}/{self.name}"


def check_owner(text: str) -> OwnerId:
    """Validate the name of an account or a group.

    Raises:
        BadRepositoryName: the name is not valid as the first half of a register's key.
    """
    _check_segment("name", text)
    _check_last("name", text)
    if text != text.lower():
        raise BadRepositoryName(f"account and group names must be in lower case: {text.lower()}")
    return OwnerId(text)


def _check_segment(what: str, text: str) -> None:
    if not _SEGMENT.fullmatch(text):
        raise BadRepositoryName(
            f"{what} must be 1 to 64 letters, digits, '.', '_' or '-', "
            "and begin with a letter or digit"
        )
    _check_dots(what, text)


def _check_repository(text: str) -> None:
    if not _REPOSITORY.fullmatch(text):
        raise BadRepositoryName(
            "repository must be 1 to 100 letters, digits, '.', '_' or '-', and not begin with '-'"
        )
    _check_dots("repository", text)
    if text.startswith((".", "_")):
        _check_last("repository", text)


def _check_dots(what: str, text: str) -> None:
    if ".." in text:
        raise BadRepositoryName(f"{what} must not contain '..'")
    if text.lower().endswith((".git", ".lock")):
        raise BadRepositoryName(f"{what} must not end in .git or .lock")


def _check_last(what: str, text: str) -> None:
    """Reject a name that ends in a dot.
    The name becomes part of a ref that stores access rights, and git forbids such refs."""
    if text.endswith("."):
        raise BadRepositoryName(f"{what} must not end in a dot")


@lru_cache(maxsize=1024)
def check_repo_id(text: str) -> RepoId:
    """Validate a register's key, in the form that nodes exchange.

    Raises:
        BadRepositoryName: if it is not a valid name in lower case.
    """
    key = RepositoryName.parse(text).key
    if key != text:
        raise BadRepositoryName("invalid repository ID: must be in lower case")
    return key


def check_ref_format(text: str, length_max: int = REF_NAME_LENGTH_MAX) -> RefName:
    """Validate a full ref name according to git-check-ref-format(1).

    Raises:
        BadRefName: if git would refuse it.
    """
    if not text.startswith("refs/") or text.count("/") < 2:
        raise BadRefName("invalid ref name: must be refs/<kind>/<name>")
    if len(text.encode("utf-8", "surrogatepass")) > length_max:
        raise BadRefName(f"invalid ref name: must be at most {length_max} bytes long")
    if _REF_FORBIDDEN.search(text) or text.endswith(("/", ".")):
        raise BadRefName("git-check-ref-format refuses this ref name")
    if _REF_PART.search(text):
        raise BadRefName("no part of a ref name may begin with '.' or end in '.lock'")
    if _SURROGATE.search(text):
        raise BadRefName("a ref name must be UTF-8")
    return RefName(text)


def check_writable_ref(text: str) -> RefName:
    """Validate a ref that a client wants to write.

    Raises:
        BadRefName: if it is malformed or in one of the ``REFUSED_NAMESPACES``.
    """
    ref = check_ref_format(text)
    if ref.startswith(STANDARD_NAMESPACES):
        return ref
    namespace = ref.split("/")[1]
    folded = namespace.casefold()
    if reason := REFUSED_NAMESPACES.get(folded):
        raise BadRefName(f"refs/{namespace}/ cannot be written: {reason}")
    if f"refs/{folded}/" in STANDARD_NAMESPACES:
        raise BadRefName(
            f"refs/{namespace}/ cannot be written: "
            f"it collides with refs/{folded}/ on macOS and Windows"
        )
    return ref


def check_stored_ref(text: str) -> RefName:
    """Return the ref if a client or a node may write it. Raises ``BadRefName`` otherwise."""
    if text.startswith(NODE_PREFIXES):
        return check_ref_format(text, _HIDDEN_LENGTH_MAX)
    return check_writable_ref(text)


def check_deletable_ref(text: str) -> RefName:
    """Return the ref if a client may delete it. Raises ``BadRefName`` otherwise."""
    return check_ref_format(text) if text.startswith(CONFLICTS_PREFIX) else check_writable_ref(text)


def check_node_id(text: str) -> NodeId:
    if not _NODE_ID.fullmatch(text):
        raise BadIdentifier("invalid node id: must be 1 to 64 letters, digits, '.', '_' or '-'")
    return NodeId(text)


def check_token_name(text: str) -> str:
    """Validate a token name, such as ``laptop`` in ``ada/laptop``.
    After a rotation, the old token is named ``laptop~``."""
    if not _TOKEN_NAME.fullmatch(text):
        raise BadIdentifier("invalid token name: must be 1 to 64 letters, digits, '.', '_' or '-'")
    return text


def check_txn_id(text: str) -> TxnId:
    if not _TXN_ID.fullmatch(text):
        raise BadIdentifier(
            "invalid transaction id: must be 1 to 128 letters, digits, '.', '_' or '-'"
        )
    return TxnId(text)


def looks_like_txn(text: str) -> bool:
    """Whether ``text`` has the form of a generated transaction ID: a date, 20 hex digits, and an
    optional attempt number."""
    return bool(re.fullmatch(r"[0-9]{8}-[0-9a-f]{20}(\.[0-9]{1,3})?", text))


def check_oid(text: str) -> Oid:
    if not _OID.fullmatch(text):
        raise BadIdentifier(
            "invalid object name: must be 40 hexadecimal digits in lower case, "
            "or 64 in a SHA-256 repository"
        )
    return Oid(text)


def check_digest(text: str) -> Digest:
    if not _DIGEST.fullmatch(text):
        raise BadIdentifier("invalid digest: must be 64 hexadecimal digits in lower case")
    return Digest(text)
