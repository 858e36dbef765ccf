"""A webhook's record, which stores the hook's URL and the repositories and owners that it belongs
to.

The record has each repository's present name, which changes in the same write as the repository's
(``catalog/hook_edits.py``). A hook therefore stays with its repository, and its record still fits a
cluster in which that repository has another ID.

A push mirror is a hook too. ``mirrors.py`` has the rules that apply only to it.

A URL must match one strict pattern, so that all libraries agree with this module about the URL's
host. The URL's path may be a secret, so error messages never include the path.
"""

import re
from typing import Annotated, Literal, NewType
from urllib.parse import unquote

import msgspec

from node.protocol.model.names import NameRefused, check_owner, check_repo_id
from node.records.access.hooks.hook_events import EVENTS, MERGE_GROUP, PUSH, REQUEST_EVENTS
from node.records.access.protection.ref_patterns import check_limit

HookName = NewType("HookName", str)
"""The name of a hook's record, such as ``hook:ci``.
The names of accounts and repositories never contain a colon."""

Format = Literal["github", "slack", "mirror"]

PREFIX = "hook:"
OPERATOR = "operator"
"""The creator recorded for a hook that was added with a node's key. No account has this name."""
ALL = "*"

URL_LENGTH_MAX = 2048
PATTERNS_MAX = 20
HOOKS_MAX = 20
"""The maximum number of hooks that can be added for one repository, for one owner, or for ``*``."""
IMPORTED_MAX = 500
"""The same limit for the records that a cluster admin imports.
Earlier releases allowed this many hooks in all."""
SECRET_BYTES_MAX = 1024
OVERWRITES_MAX = 500
RETRY_PREFIX = "0" * 10
"""Begins the entry of ``Hook.overwrite`` that stands for an admin's last request to retry."""

OWNER = "{owner}"
NAME = "{name}"
"""In the path of a mirror's URL, these two stand for the parts of a repository's name."""

_URL = re.compile(
    r"(?P<scheme>https?)://"
    r"(?P<host>[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*|\[[0-9A-Fa-f:.]+\])"
    r"(?::(?P<port>[1-9][0-9]{0,4}))?"
    r"(?P<path>/(?:[A-Za-z0-9._~!$&'()*+,;=:@/?-]|%[0-9A-Fa-f]{2})*)?"
)
_USER = re.compile(r"\A(https?://)((?:[A-Za-z0-9._~+-]|%[0-9A-Fa-f]{2}){1,256})@")
_PORTS = {"http": "80", "https": "443"}


Milliseconds = Annotated[int, msgspec.Meta(ge=0, lt=10**14)]
EventName = Annotated[str, msgspec.Meta(pattern=r"\A[a-z_]{1,40}\Z")]
ConflictId = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{20}\Z")]


class Deleted(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A deleted repository of a hook.
    The hook reports the deletion, and resumes if the repository leaves the trash."""

    name: str
    version: Annotated[int, msgspec.Meta(ge=0)]
    """Tells this deletion from others of the same name. It is the version of the list's
    ``Transition`` or, if it predates the list, the repository's version."""
    erased_ms: Milliseconds = 0
    """When the repository was erased, or 0 while it is in the trash."""

    def __post_init__(self) -> None:
        check_repo_id(self.name)

    @property
    def key(self) -> str:
        return f"{self.name}@{self.version}"


class Hook(
    msgspec.Struct,
    frozen=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    tag_field="kind",
    tag="hook",
):
    """One webhook or push mirror."""

    url: str
    repos: tuple[str, ...]
    """The repositories that the hook covers, each written like ``acme/web``, ``acme/*`` or
    ``*``."""
    by: str
    """The account that created or adopted the hook, or ``OPERATOR``."""
    since: Milliseconds
    """The creation time, in milliseconds since 1970. It distinguishes this hook from an earlier one
    with the same name."""
    format: Format | None = None
    """The payload format. ``None`` selects gitquorum's own."""
    secret: Annotated[str, msgspec.Meta(max_length=5 * SECRET_BYTES_MAX)] = ""
    """The secret that the hook's creator chose, encrypted by ``crypto/hook_keys.py``.
    If it is empty, a secret is derived. A mirror's secret is the token for its target."""
    content_type: Literal["json", "form", ""] = "json"
    """The body's encoding. As on GitHub, empty means ``form``.
    An empty value is kept, as Terraform expects to read it back."""
    unused_events: Annotated[tuple[EventName, ...], msgspec.Meta(max_length=64)] = ()
    """The hook's events other than pushes. None of them occurred when the field got its name.
    Most still do not, but Jenkins and Terraform would write the hook again if they could not read
    them back."""
    pushes: bool = True
    """Whether pushes and the other changes of a repository itself are reported."""
    active: bool = True
    """Whether events are sent. The events of an inactive hook are discarded."""
    owned: bool | None = None
    """Whether the hook belongs to the repositories and owners in ``repos``. Otherwise it belongs to
    its creator, and reads with that account's rights. ``None`` marks a hook of an earlier release
    that has not been migrated yet."""
    refs: tuple[str, ...] = ()
    """The patterns of the refs that are reported (``ref_patterns.py``).
    If it is empty, all refs are."""
    deleted: Annotated[tuple[Deleted, ...], msgspec.Meta(max_length=2 * PATTERNS_MAX)] = ()
    """The repositories that have left ``repos`` by their deletion."""
    armed: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """Ties a mirror to one cluster and its history (``mirrors.py``)."""
    overwrite: Annotated[tuple[ConflictId, ...], msgspec.Meta(max_length=OVERWRITES_MAX)] = ()
    """The conflicts of a mirror whose foreign values an admin has given up, and the restores of its
    repositories after which an admin has resumed it."""
    made_with: Annotated[str, msgspec.Meta(max_length=4096)] = ""
    """The credential with which ``by`` chose the URL (``credentials/makers.py``).
    It is empty for an operator, and for a hook that was made below level 10."""

    def __post_init__(self) -> None:
        if self.is_mirror:
            if not (self.owned and self.active and self.content_type == "json"):
                raise ValueError("a mirror must be owned and active, and has no content_type")
        elif self.armed or self.overwrite:
            raise ValueError("armed and overwrite can be set only if the format is mirror")
        elif self.format != "github" and (self.secret or self.content_type != "json"):
            raise ValueError("secret and content_type can be set only if the format is github")
        if not self.pushes and (self.is_mirror or not self.request_events):
            raise ValueError(f"a hook needs at least one of these events: {', '.join(EVENTS)}")
        split_url(self._plain_url)
        check_owner(self.by)
        if not (self.repos or self.deleted) or len(self.repos) + len(self.trashed) > PATTERNS_MAX:
            raise ValueError(
                f"a hook must list 1 to {PATTERNS_MAX} repositories or patterns, such as acme/*"
            )
        for pattern in self.repos:
            check_pattern(pattern)
        check_limit(self.refs, "write")

    @property
    def is_mirror(self) -> bool:
        return self.format == "mirror"

    @property
    def origin(self) -> str:
        """Names the hook's parents, as the field ``by`` of a token does."""
        return self.made_with or self.by

    @property
    def events(self) -> list[str]:
        """All events that the hook has asked for, including those that never occur."""
        return [PUSH, *self.unused_events] if self.pushes else [*self.unused_events]

    @property
    def request_events(self) -> frozenset[str]:
        return frozenset(self.unused_events).intersection((*REQUEST_EVENTS, MERGE_GROUP))

    @property
    def noun(self) -> str:
        return "push mirror" if self.is_mirror else "webhook"

    @property
    def trashed(self) -> tuple[str, ...]:
        """The last names of the hook's repositories in the trash."""
        return tuple(each.name for each in self.deleted if not each.erased_ms)

    @property
    def ended(self) -> bool:
        """Whether all its repositories were erased.
        The record then stays only until the last event has had time to arrive."""
        return not (self.repos or self.trashed)

    @property
    def scopes(self) -> tuple[str, ...]:
        """The repositories and owners, or ``*``, that one must administer to manage the whole hook.
        There is at least one."""
        deleted = [each.name for each in self.deleted] if self.ended else self.trashed
        covered = [pattern.removesuffix("/*") for pattern in self.repos]
        owners_of_deleted = [name.partition("/")[0] for name in deleted]
        return (*covered, *owners_of_deleted)

    @property
    def target(self) -> str:
        """The scheme, host and port.
        ``hook_targets`` or ``mirror_targets`` lists the allowed targets."""
        return split_url(self._plain_url)[0]

    @property
    def shown_url(self) -> str:
        """The part of the URL that may be shown. A webhook's path may be a secret."""
        return self.url if self.is_mirror else self.target

    @property
    def user(self) -> str:
        """The user name in a mirror's URL, or an empty string."""
        return split_user(self.url)[1]

    @property
    def _plain_url(self) -> str:
        """Replaces a mirror's placeholders with text that is valid in a path, but not in a host."""
        if not self.is_mirror:
            return self.url
        url, _ = split_user(self.url)
        return url.replace(OWNER, "%2A").replace(NAME, "%2A")


def hook_name(text: str) -> HookName:
    """Returns the record name of a hook: ``hook:ci`` for ``ci``. Raises ``NameRefused``."""
    if text != text.lower():
        raise NameRefused("a hook's name must be in lower case")
    return HookName(PREFIX + check_owner(text))


def short_name(name: str) -> str:
    """Returns the name that users see: ``ci`` for ``hook:ci``."""
    return name.removeprefix(PREFIX)


def split_url(url: str) -> tuple[str, str]:
    """Returns the normalized target, and the path with its query. Raises ``ValueError``."""
    found = _URL.fullmatch(url) if len(url) <= URL_LENGTH_MAX else None
    if found is None or int(found["port"] or 0) > 65_535:
        raise ValueError(
            "invalid URL: write the URL as https://host:port/path, "
            f"in at most {URL_LENGTH_MAX} ASCII characters, with no user, password, spaces or #"
        )
    port = "" if found["port"] in (None, _PORTS[found["scheme"]]) else f":{found['port']}"
    return f"{found['scheme']}://{found['host'].lower()}{port}", found["path"] or "/"


def split_user(url: str) -> tuple[str, str]:
    """Returns a mirror's URL without its user name, and that name."""
    found = _USER.match(url)
    return (found[1] + url[found.end() :], unquote(found[2])) if found else (url, "")


def check_pattern(pattern: str) -> str:
    """Validates a pattern. Returns the repository, owner or ``*`` that it belongs to.
    Raises ``NameRefused``."""
    try:
        if pattern == ALL:
            return pattern
        return check_owner(pattern[:-2]) if pattern.endswith("/*") else check_repo_id(pattern)
    except NameRefused as error:
        raise NameRefused(
            f"invalid pattern {pattern[:200]!r}: must be like acme/web, acme/* or *, in lower case"
        ) from error


def patterns_of(repository: str) -> tuple[str, ...]:
    """Returns all patterns that match the repository."""
    return repository, f"{repository.partition('/')[0]}/*", ALL
