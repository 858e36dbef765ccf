"""The records of ``gitquorum/access``: accounts, groups, webhooks, and repository settings.

A record is a tag that points to a JSON blob. It is named after what it describes: ``ada``,
``acme``, ``acme/web`` or ``hook:ci``. A node rejects a record with unknown fields, because ignoring
a field could mean ignoring a restriction.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Annotated, Any, Literal
from zlib import crc32

import msgspec

from node.protocol.features import Feature
from node.protocol.model.ids import OwnerId, RefName, RepoId
from node.protocol.model.names import (
    NameRefused,
    RepositoryName,
    check_owner,
    check_repo_id,
    check_token_name,
)
from node.records.access.addresses import Confirmation, check_address
from node.records.access.autolinks import Autolink, check_autolinks
from node.records.access.credentials.links import in_force, is_further, issuer_of
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.entries import Entries, Field, Part, inline
from node.records.access.entries import Role as Role
from node.records.access.hooks.hooks import PREFIX, Hook, HookName, hook_name, short_name
from node.records.access.merge_methods import Method, check_forbidden
from node.records.access.protection.fields import FIELDS, Protection
from node.records.access.protection.ref_patterns import check_pattern
from node.records.access.unfinished import UnfinishedRun
from node.records.access.visibility import Visibility

ROLES = ("read", "write", "admin")

Quota = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
"""The maximum number of bytes that a repository, or all repositories of an owner, may store
(``service/write/quotas.py``)."""

Proposers = Literal["off", "members", "accounts"]
"""Who may propose changes: nobody, the accounts with a role, or every account that may read."""

Topic = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][a-z0-9-]{0,49}\Z")]
_LostFile = Annotated[str, msgspec.Meta(pattern=r"\A(?:[0-9a-f]{16}|[0-9a-f]{64})\Z")]
_Digest = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{16}\Z")]

SYSTEM = "gitquorum"
"""The owner name of gitquorum's internal repositories. Only operators may write to them."""

ACCESS_REPOSITORY = RepositoryName(SYSTEM, "access")
"""The repository that stores the records. It is written only through ``edit.py``."""

RESERVED = frozenset(
    f"""{SYSTEM} operator anonymous everybody all read write admin
    access drill health hooks livez openapi.json problems readyz rejoin repair replicate repos
    scrub snapshots tokens transactions whoami robots.txt favicon.ico""".split()
)
"""Names that no account or group may use, because they have a special meaning in records, history
or URLs."""

KEYS_TAG = RefName("refs/tags/keys")
"""Adding an SSH key, a login or a team always updates this tag, so concurrent additions cannot give
one of them two holders (S3). It is not a record."""


RULES_MAX = 100
"""The maximum number of protected patterns per repository or owner.
Every node loads all of them when it reads the record."""

OWNER_GRANTS_MAX = 100
"""How many grants an owner can have, and how many creators. They never move to parts."""

LOST_FILES_MAX = 500

MUTED_MAX = 500
"""How many pull requests an account can have muted. Muting another unmutes the oldest."""

NOT_EXPORTED = ("armed", "confirmation", "confirmations_s")
"""The fields that no import or restore writes. So it leaves a mirror paused, and revives no link
that confirms an address."""

RECORD_BYTES_MAX = 48 * 1024
"""With this limit, a record always fits into a prepare message.
Entries in parts do not count (``parts.py``)."""
ABOUT_MAX = 350
"""The maximum length of a description."""

SUBJECT_MAX = 1024
"""The maximum length of a subject, in characters.
GitHub's subjects contain the repository, branch and environment names."""


class RecordRefused(ValueError):
    """A record that is not valid, or a change that is not possible.
    The message says what to do instead."""


class _Strict(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    pass


class Job(_Strict, frozen=True):
    """A CI job that may access a repository with a JWT signed by its issuer (``logins.py``)."""

    issuer: str
    """The issuer's name in the nodes' configuration."""
    sub: str
    claims: Mapping[str, str] = {}
    """Further claims that the job's JWT must contain, with exactly these values."""
    may: Literal["read", "write"] = "write"
    by: str = ""
    """The credential that added the job."""

    def __post_init__(self) -> None:
        check_token_name(self.issuer)
        _check_subject(self.sub)


class User(_Strict, frozen=True, tag_field="kind", tag="user"):
    """An account: a person or a bot."""

    admin: bool = False
    """Whether the account is a cluster admin."""
    disabled: bool = False
    tokens: Mapping[str, Token] = {}
    keys: Mapping[str, Key] = {}
    links: Mapping[str, str] = {}
    """Company logins, as a map from label to subject (``links.py``)."""
    quota_bytes: Quota | None = None
    grants: Mapping[str, Role] = {}
    """The role of each account or group in all of the account's repositories."""
    protect: Mapping[str, Protection] = {}
    """The rules for all of the account's repositories."""
    autolinks: Mapping[str, Autolink] = {}
    """The autolinks of all of the account's repositories, by prefix."""
    forbidden_methods: tuple[Method, ...] = ()
    delete_merged_branches: bool = False
    """This and ``forbidden_methods`` apply to all of its repositories (``merge_settings.py``)."""
    parts: Mapping[Literal["tokens"], Part] = {}
    email: str = ""
    """The address that an admin or an issuer has given, or that the owner has confirmed."""
    email_issuer: str = ""
    """The issuer that has given the address. Only such an address follows later sign-ins."""
    commit_email: str = ""
    """The address in the commits that the cluster makes for the account. Their readers see it."""
    confirmation: Confirmation | None = None
    confirmations_s: Annotated[tuple[int, ...], msgspec.Meta(max_length=100)] = ()
    """When the latest links to confirm an address were sent, for their rate limit."""
    mail_off: bool = False
    muted: Annotated[tuple[_Digest, ...], msgspec.Meta(max_length=MUTED_MAX)] = ()
    """The keys of the muted pull requests, oldest first (``pulls/muting.py``)."""
    imported: Mapping[str, _Digest] = {}
    """Whom the account stands for on other hosts, and the digests of what imports have given it
    (``importing/people/marks.py``)."""

    def __post_init__(self) -> None:
        for address in filter(None, (self.email, self.commit_email)):
            check_address(address)
        check_forbidden(self.forbidden_methods)
        _check_owners_grants(self.grants, "grants")
        _check_owners_rules(self.protect, "an account")
        check_autolinks(self.autolinks)
        _check_labels(inline(self.tokens), self.keys, set(map(issuer_of, self.links)))
        if any(map(is_further, self.links)):
            msgspec.structs.force_setattr(self, "links", in_force(self.links))
        for subject in self.links.values():
            _check_subject(subject)


class Team(_Strict, frozen=True):
    """A group that was created as a team through GitHub's API. These fields grant no rights."""

    organization: str
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]
    about: Annotated[str, msgspec.Meta(max_length=1000)] = ""

    def __post_init__(self) -> None:
        check_owner(self.organization)


class Group(_Strict, frozen=True, tag_field="kind", tag="group"):
    """A set of accounts. A member's role applies to the repositories that the group owns."""

    members: Mapping[str, Role] = {}
    quota_bytes: Quota | None = None
    team: Team | None = None
    grants: Mapping[str, Role] = {}
    """The role of each account or group in all of the group's repositories.
    Unlike a member's role, it gives no right on the group itself."""
    creators: Mapping[str, Literal["admin"]] = {}
    """The accounts and groups that may create repositories under the group's name, with the role
    that an account gets in those that it creates."""
    protect: Mapping[str, Protection] = {}
    """The rules for all of the group's repositories."""
    autolinks: Mapping[str, Autolink] = {}
    """The autolinks of all of the group's repositories, by prefix."""
    forbidden_methods: tuple[Method, ...] = ()
    delete_merged_branches: bool = False
    """This and ``forbidden_methods`` apply to all of its repositories (``merge_settings.py``)."""
    writers_create: bool = False
    """Whether members with the role ``write`` may create repositories under the group's name."""
    parts: Mapping[Literal["members"], Part] = {}
    imported: Mapping[str, _Digest] = {}
    """As for an account."""

    def __post_init__(self) -> None:
        _check_owners(inline(self.members))
        _check_owners_grants(self.grants, "grants")
        _check_owners_grants(self.creators, "creators")
        _check_owners_rules(self.protect, "a group")
        check_forbidden(self.forbidden_methods)
        check_autolinks(self.autolinks)


class Removed(_Strict, frozen=True, tag_field="kind", tag="removed"):
    """The permanent tombstone of an account or group.
    It prevents a new holder of the name from inheriting old grants."""

    renamed_to: str = ""
    """If the owner was renamed, its present name.
    The former name then stands for that owner in every decision (N8)."""

    def __post_init__(self) -> None:
        if self.renamed_to:
            check_owner(self.renamed_to)

    def refusal(self, name: str) -> str:
        if self.renamed_to:
            return (
                f"the account or group {name} was renamed to {self.renamed_to}: use that name, "
                "or choose another one"
            )
        return f"{name} was removed, and its name is never used again: choose another one"


class RepositoryRecord(_Strict, frozen=True):
    """A repository's settings. A repository without a record has these defaults."""

    about: str = ""
    topics: Annotated[tuple[Topic, ...], msgspec.Meta(max_length=20)] = ()
    public: bool = False
    internal: bool = False
    """Whether every account may read the repository.
    The credentials of other repositories may not."""
    archived: bool = False
    """Whether the repository refuses pushes."""
    proposals: Proposers = "members"
    grants: Mapping[str, Role] = {}
    """The role of each account or group."""
    protect: Mapping[str, Protection] = {}
    """The rules by pattern (``ref_patterns.py``). ``HEAD`` stands for the default branch."""
    tokens: Mapping[str, Token] = {}
    keys: Mapping[str, Key] = {}
    jobs: Mapping[str, Job] = {}
    quota_bytes: Quota | None = None
    archive_lfs: bool = False
    """Whether archives contain large files instead of their pointers."""
    terraform_auto_merge: bool = False
    """What Terraform has sent as ``allow_auto_merge``. It grants and forbids nothing."""
    autolinks: Mapping[str, Autolink] = {}
    """The autolinks by prefix."""
    forbidden_methods: tuple[Method, ...] = ()
    delete_merged_branches: bool = False
    """This and ``forbidden_methods`` add to the owner's (``merge_settings.py``)."""
    lost_files: Annotated[tuple[_LostFile, ...], msgspec.Meta(max_length=LOST_FILES_MAX)] = ()
    """The missing large files that an admin has marked as lost (``service/lfs/missing.py``)."""
    unfinished: UnfinishedRun | None = None
    """The restore or import that has not finished. It grants and forbids nothing."""
    imported: Mapping[str, _Digest] = {}
    """The digests of the settings and rules that an import has written (``importing/baseline.py``),
    and of the secrets of running commands (``exemptions.py``)."""
    parts: Mapping[Literal["grants", "tokens"], Part] = {}

    def __post_init__(self) -> None:
        if len(self.about) > ABOUT_MAX:
            raise ValueError(
                f"the description can have at most {ABOUT_MAX} characters: "
                "move the rest to the README"
            )
        if self.public and self.internal:
            raise ValueError("a repository cannot be both public and internal: set only one")
        _check_owners(inline(self.grants))
        _check_rules(self.protect, "a repository")
        check_forbidden(self.forbidden_methods)
        check_autolinks(self.autolinks)
        _check_labels(inline(self.tokens), self.keys, self.jobs)
        if any(token.may in ("propose", "all") for token in inline(self.tokens).values()):
            raise ValueError(
                "a repository's token must have scope read or write: "
                "use an account's token to propose, or to change settings"
            )

    @property
    def visibility(self) -> Visibility:
        if self.public:
            return "public"
        return "internal" if self.internal else "private"


Record = User | Group | Removed | RepositoryRecord | Hook

Name = OwnerId | RepoId | HookName
"""The name of a record. Only a repository's name contains a slash."""


OWNER_PREFIX = "refs/tags/owner/"
REPOSITORY_PREFIX = "refs/tags/repo/"


def tag_of(name: str) -> RefName:
    """Returns a record's tag.
    A ref component may not begin with a dot, so ``acme/.github`` becomes ``acme/%2Egithub``."""
    if name.startswith(PREFIX):
        return RefName(f"refs/tags/hook/{short_name(name)}")
    prefix = REPOSITORY_PREFIX if "/" in name else OWNER_PREFIX
    return RefName(prefix + name.replace("/.", "/%2E"))


def name_of(tag: str) -> Name:
    """The reverse of ``tag_of``.

    Raises:
        NameRefused: the tag does not name a record.
    """
    folder, _, name = tag.removeprefix("refs/tags/").partition("/")
    name = PREFIX + name if folder == "hook" else name.replace("/%2E", "/.")
    if tag_of(name) != tag:
        raise NameRefused(f"{tag} is not a record")
    return check_name(name)


def check_name(text: str) -> Name:
    """Raises ``NameRefused`` unless a record can have this name."""
    if text.startswith(PREFIX):
        return hook_name(short_name(text))
    return check_repo_id(text) if "/" in text else check_owner(text)


def check_level(record: Record | None, level: int) -> None:
    """Raises ``RecordRefused`` if nodes at this cluster level could not read the record."""
    has_merge_settings = isinstance(record, User | Group | RepositoryRecord) and (
        record.forbidden_methods or record.delete_merged_branches
    )
    if isinstance(record, Hook) and record.made_with:
        _require(Feature.MADE_WITH, "recording what a hook was made with", level)
    if has_merge_settings:
        _require(Feature.MERGE_SETTINGS, "choosing how pull requests are merged", level)
    if isinstance(record, User) and record.commit_email:
        _require(Feature.MERGE_SETTINGS, "choosing an address for commits", level)
    if imported_of(record):
        _require(Feature.IMPORTED_PEOPLE, "importing people and teams", level)
    if isinstance(record, RepositoryRecord) and record.proposals != "members":
        _require(Feature.PROPOSALS, "choosing who may propose", level)
    if any(token.may == "propose" for token in _written_tokens(record)):
        _require(Feature.PROPOSALS, "a token that is limited to proposing", level)
    if isinstance(record, User | Group) and record.grants:
        _require(Feature.OWNER_GRANTS, "a role in all repositories of an owner", level)
    if creators_of(record):
        _require(Feature.OWNER_GRANTS, "naming who may create repositories", level)
    rules = protect_of(record).values()
    for field in FIELDS.values():
        if field.feature and any(field.is_set(rule.as_json()) for rule in rules):
            _require(field.feature, f"a rule with {field.label}", level)


def _written_tokens(record: Record | None) -> Iterable[Token]:
    """Returns the tokens that a write of this record stores. It reads no part."""
    tokens = tokens_of(record)
    if not isinstance(tokens, Entries):
        return tokens.values()
    return (tokens[name] for name in tokens.edits if name in tokens)


def _require(feature: Feature, what: str, level: int) -> None:
    if refusal := feature.refusal(what, level):
        raise RecordRefused(refusal)


_REPOSITORY = msgspec.json.Decoder(RepositoryRecord)
_OWNER = msgspec.json.Decoder(User | Group | Removed)
_HOOK = msgspec.json.Decoder(Hook)


def decode(name: str, blob: bytes) -> Record:
    """Raises ``RecordRefused`` unless the blob is a valid record of the kind that its name
    implies."""
    try:
        if name.startswith(PREFIX):
            return _HOOK.decode(blob)
        return _REPOSITORY.decode(blob) if "/" in name else _OWNER.decode(blob)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise RecordRefused(f"{name}: {error}") from error


def encode(record: Record) -> bytes:
    return msgspec.json.encode(stored(record))


def stored[Some: Record](record: Some) -> Some:
    """Returns a record as its tag stores it: in place of the entries of a part, it names the part
    (``parts.py``)."""
    views = {
        field: each.part
        for field, each in collections_of(record).items()
        if isinstance(each, Entries)
    }
    if not views:
        return record
    named = {field: part for field, part in views.items() if part.count}
    return with_fields(record, {**{field: {} for field in views}, "parts": named})


def size_of(record: Record) -> int:
    """Returns a record's size in bytes.
    An account's size includes the flag that disables it, so disabling never fails."""
    if isinstance(record, User):
        record = msgspec.structs.replace(record, disabled=True)
    return len(encode(record))


def with_fields[Some: Record](record: Some, fields: Mapping[Any, object]) -> Some:
    return msgspec.structs.replace(record, **fields) if fields else record


def for_logs(record: Record, *, hashes: bool = False) -> dict[str, Any]:
    """Returns the record as JSON for logs. Secrets and a hook's URL path are omitted. Token hashes
    are included on request. A record from history has only the changed entries of its parts, so
    ``total`` says how many entries each part has."""
    if isinstance(record, Hook):
        shown = as_json(record, hashes=False) | {"url": record.shown_url}
        # The stored fields have names from a time when only pushes were sent.
        shown.pop("pushes", None)
        shown.pop("unused_events", None)
        return shown if record.is_mirror else shown | {"events": record.events}
    totals = {field: part.count for field, part in parts_of(record).items()}
    shown = as_json(record, hashes=hashes) | ({"total": totals} if totals else {})
    if isinstance(record, User) and record.confirmation:
        shown["unconfirmed_email"] = record.confirmation.email
    if "muted" in shown:
        shown["muted_count"] = len(shown.pop("muted"))
    return shown


def as_json(record: Record, *, hashes: bool) -> dict[str, Any]:
    """Returns the record as JSON. ``hashes`` adds token hashes and encrypted secrets, for a cluster
    admin's backup. This reads every entry of the record's parts."""
    views = {
        field: dict(each.after(""))
        for field, each in collections_of(record).items()
        if isinstance(each, Entries)
    }
    shown: dict[str, Any] = msgspec.to_builtins(with_fields(record, views))
    shown.pop("parts", None)
    for field in NOT_EXPORTED:
        shown.pop(field, None)
    if not hashes:
        for token in shown.get("tokens", {}).values():
            del token["sha256"]
        # The checksum lets the log show that the secret changed.
        if isinstance(record, Hook) and record.secret:
            shown["secret"] = f"(hidden, {crc32(record.secret.encode()):08x})"
    return shown


def collections_of(record: Record | None) -> dict[Field, Mapping[str, Any]]:
    """Returns the fields of a record that can move to parts."""
    match record:
        case User():
            return {"tokens": record.tokens}
        case Group():
            return {"members": record.members}
        case RepositoryRecord():
            return {"grants": record.grants, "tokens": record.tokens}
    return {}


def parts_of(record: Record | None) -> dict[Field, Part]:
    """Returns the parts that a record names, whether the record was just decoded or comes from an
    ``AccessState``."""
    if not isinstance(record, User | Group | RepositoryRecord):
        return {}
    views = {
        field: each.part
        for field, each in collections_of(record).items()
        if isinstance(each, Entries)
    }
    return dict[Field, Part](record.parts.items()) | views


def tokens_of(record: Record | None) -> Mapping[str, Token]:
    return record.tokens if isinstance(record, User | RepositoryRecord) else {}


def keys_of(record: Record | None) -> Mapping[str, Key]:
    return record.keys if isinstance(record, User | RepositoryRecord) else {}


def grants_of(record: Record | None) -> Mapping[str, Role]:
    return record.grants if isinstance(record, User | Group | RepositoryRecord) else {}


def creators_of(record: Record | None) -> Mapping[str, Role]:
    return record.creators if isinstance(record, Group) else {}


def autolinks_of(record: Record | None) -> Mapping[str, Autolink]:
    return record.autolinks if isinstance(record, User | Group | RepositoryRecord) else {}


def protect_of(record: Record | None) -> Mapping[str, Protection]:
    return record.protect if isinstance(record, User | Group | RepositoryRecord) else {}


def imported_of(record: Record | None) -> Mapping[str, str]:
    """Returns what imports have noted in the record of an account or a group."""
    return record.imported if isinstance(record, User | Group) else {}


def quota_of(record: Record | None) -> int | None:
    return record.quota_bytes if isinstance(record, User | Group | RepositoryRecord) else None


def fingerprints_of(record: Record | None) -> set[str]:
    return {key.fingerprint for key in keys_of(record).values()} - {""}


def subjects_of(record: Record | None) -> set[tuple[str, str]]:
    """Returns the (issuer, subject) pairs of an account's logins, or of a repository's CI jobs."""
    match record:
        case User(links=links):
            return {(issuer_of(label), subject) for label, subject in links.items()}
        case RepositoryRecord(jobs=jobs):
            return {(job.issuer, job.sub) for job in jobs.values()}
    return set()


def mentioned(record: Record | None) -> set[str]:
    """Returns the accounts and groups to which this record grants a right."""
    members = record.members if isinstance(record, Group) else ()
    granted = {*grants_of(record), *creators_of(record)}
    if isinstance(record, RepositoryRecord):
        granted.difference_update(ROLES)
    return named_by_rules(record).union(members, granted)


def named_by_rules(record: Record | None) -> set[str]:
    """Returns the accounts and groups that the record's protection rules list."""
    return {name for rule in protect_of(record).values() for name in rule.names}.difference(ROLES)


def _check_owners(names: Iterable[str]) -> None:
    for name in names:
        check_owner(name)


def _check_owners_grants(names: Collection[str], field: str) -> None:
    _check_owners(names)
    if len(names) > OWNER_GRANTS_MAX:
        raise ValueError(
            f"an owner can have at most {OWNER_GRANTS_MAX} {field}: name groups instead of accounts"
        )


def _check_owners_rules(rules: Mapping[str, Protection], holder: str) -> None:
    _check_rules(rules, holder)
    if any(rule.credentials for rule in rules.values()):
        raise ValueError(
            "an owner's rule cannot name a token, which any repository's admin could create: "
            "name an account"
        )


def _check_rules(rules: Mapping[str, Protection], holder: str) -> None:
    if len(rules) > RULES_MAX:
        raise ValueError(
            f"{holder} can protect at most {RULES_MAX} patterns: use prefixes, "
            "such as refs/heads/release/*"
        )
    for pattern, rule in rules.items():
        _check_pattern(pattern)
        is_for_branches = pattern == "HEAD" or pattern.startswith("refs/heads/")
        if rule.needs_pull_request and not is_for_branches:
            raise ValueError(
                f"the rule for {pattern} cannot require approvals, because pull requests move only "
                "branches: use HEAD, or a pattern below refs/heads/"
            )


def _check_pattern(pattern: str) -> None:
    try:
        check_pattern(pattern)
    except NameRefused as error:
        if pattern != "HEAD":
            raise ValueError(
                f"invalid pattern {pattern!r}: {error} (examples: refs/heads/release/*, HEAD)"
            ) from error


def _check_labels(*labels: Iterable[str]) -> None:
    """Checks the labels of all credentials: tokens, keys, and logins or jobs."""
    names = Counter(name for each in labels for name in each)
    for name, times in names.items():
        check_token_name(name)
        if times > 1:
            raise ValueError(f"two tokens, keys or logins are named {name}: names must be unique")


def _check_subject(subject: str) -> None:
    if not subject or len(subject) > SUBJECT_MAX or not subject.isprintable():
        raise ValueError(f"a subject must have 1 to {SUBJECT_MAX} printable characters")
