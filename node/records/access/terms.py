"""Decodes the tags that store access rights, and derives the index terms by which they are found.

A tag's terms depend on that tag and its blob alone. They share one sorted index with the terms of
the list of repositories (``catalog/index.py``), whose kinds are lower-case letters. A term reads
``KIND:text name``, followed by the tag if that is not the record ``name`` itself.
``AccessState.find`` searches by kind and text, and returns the matches in the order of their names.

The words of a description and of topics are indexed by their first letters, so that a search for
"deploy" also finds "deployment". Such a term includes the visibility, so a search for public
repositories reads no term of a private one.

Any change to the terms of a released version needs a new ``FORMAT`` in ``storage/list_index.py``.
"""

import re
from collections.abc import Iterator
from enum import StrEnum, unique
from hashlib import sha256
from unicodedata import normalize

from node.protocol.model.ids import RefName, number_of
from node.protocol.model.names import NameRefused
from node.records.access.credentials.makers import parents_of
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.entries import PART_PREFIX, Dropped, PartEntry, decode_part_tag
from node.records.access.hooks.hooks import OPERATOR, Hook
from node.records.access.records import (
    ROLES,
    Group,
    Job,
    Record,
    RecordRefused,
    Removed,
    RepositoryRecord,
    User,
    creators_of,
    decode,
    fingerprints_of,
    keys_of,
    mentioned,
    name_of,
    named_by_rules,
    parts_of,
    protect_of,
    subjects_of,
    tag_of,
    tokens_of,
)

Value = Record | PartEntry | Dropped
"""The decoded content of a tag."""

_TAGS = "refs/tags/"
_PLAIN = re.compile(r"[$-~]{0,200}")
KEY_LETTERS = 5
"""The number of letters in a key.
A shorter word, or one with a digit, is found only by the whole word."""

_UNSPACED = "\u3040-\u30ff\u3400-\u9fff"
"""Chinese and Japanese put no spaces between words, so each of their characters counts as a
word."""
_WORD = re.compile(rf"[{_UNSPACED}]|[^\W_{_UNSPACED}]+")


@unique
class Term(StrEnum):
    """The kinds of terms. Each begins with a capital letter.
    The text is empty unless it is described here."""

    RECORD = "R"
    """Every readable record."""
    KIND = "K"
    """Records other than repository settings.
    The text is ``user``, ``group``, ``removed`` or ``hook``."""
    ADMIN = "A"
    """The cluster admins."""
    PUBLIC = "P"
    """Public repositories."""
    INTERNAL = "I"
    """Internal repositories."""
    WORD = "W"
    """The repositories with a word in their description or topics.
    The text is from ``words.term_text``."""
    TOKEN = "T"
    """The holder of a token.
    The text is the SHA-256 of the secret, so a public key or a name never serves as a password."""
    JOB_TOKENS = "TJ"
    """The records that have a token with a lifetime in minutes, or a part with tokens."""
    KEY = "S"
    """The holder of an SSH key. The text is the fingerprint."""
    SUBJECT = "L"
    """The records with a login or a CI job. The text is ``subject_text``."""
    EMAIL = "LM"
    """The accounts with a mail address. The text is the address in lower case."""
    MEMBER = "M"
    """The groups of a member. The text is the account."""
    TEAM = "GT"
    """The groups that are teams. The text is the organization."""
    GROUP_NUMBER = "GN"
    """Groups and former names. The text is the ID that GitHub's API derives from the name."""
    GRANTEE = "G"
    """The records that name an account or a group in a grant, as a creator or in a protection rule.
    The text is that account or group."""
    OWNER_GRANTEE = "GA"
    """Like ``GRANTEE``, but only the owners that name it in a grant or as a creator."""
    RENAMED = "F"
    """The former names of accounts and groups.
    Each has one term without a text, and one whose text is the present name."""
    RULE_NAME = "GR"
    """The records whose protection rules name an account or a group.
    The text is that account or group."""
    CODE_OWNERS = "GO"
    """The records with a rule that requires the approval of code owners."""
    MAKER = "C"
    """The records with a token, key or CI job that another account has created.
    The text is that account."""
    MAKER_ENTRY = "CE"
    """Like ``MAKER``, for the tokens in parts. Each is named ``PART/TOKEN``."""
    PARENT = "CP"
    """The hooks, and the records with a token, key or CI job, that were made with an account's
    credential. The text is that account. Each is named ``LABEL/RECORD``, after the credential.
    A token in a part is named ``LABEL/PART=TOKEN``."""
    HOOK_PATTERN = "HP"
    """Webhooks. The text is one of the hook's patterns: ``acme/web``, ``acme/*`` or ``*``. It may
    also be the key of a deleted repository."""
    HOOK_OWNER = "HO"
    """Webhooks. The text is the owner in one of the hook's patterns, or of one of its repositories
    in the trash."""
    HOOK_STATE = "HS"
    """Hooks that are ``unmigrated``, ``unowned`` or a ``mirror``, or that still list an ``erased``
    repository. The text is that word."""
    HOOK_MAKER = "HM"
    """Webhooks. The text is the creator."""
    PART = "Q"
    """The record that names a part (``parts.py``). The text is the part's ID."""
    ENTRY = "E"
    """The entries of a part, named by their keys. The text is the part's ID."""
    ADMIN_ENTRY = "EA"
    """Like ``ENTRY``, but only the members and grants with the role ``admin``."""
    EXPIRY = "EX"
    """Like ``ENTRY``, but only the tokens with a lifetime in minutes, named by the second in which
    they expire."""
    TOKEN_ENTRY = "ET"
    """An entry that is a token, named by its part's ID. The text is that of ``TOKEN``."""
    IN_PART = "EP"
    """The entries that would give their record a term of a kind in ``IN_PARTS``, named by their
    part's ID. The text is that term's kind and text. ``AccessState.find`` includes these
    records."""
    DROPPED = "D"
    """The parts whose entries are to be removed, named by their IDs."""
    UNREADABLE = "U"
    """The tags that cannot be decoded. Their name is the tag."""


IN_PARTS = frozenset({Term.MEMBER, Term.GRANTEE})
IN_PART_MARK = "="
"""No record has this character in its name."""


def value_of(tag: RefName, blob: bytes) -> tuple[str, Value]:
    """Returns the name of the record that a tag belongs to, and its content.
    Raises ``NameRefused`` or ``RecordRefused``."""
    if tag.startswith(PART_PREFIX):
        try:
            return tag, decode_part_tag(tag, blob)
        except ValueError as error:
            raise RecordRefused(f"{tag}: {error}") from error
    name = name_of(tag)
    return name, decode(name, blob)


def terms_of(name: str, value: Value) -> Iterator[tuple[Term, str, str]]:
    """Yields the (kind, text, name) of each term. The text is arbitrary.
    The name must not contain a space."""
    if isinstance(value, PartEntry | Dropped):
        yield from _terms_in_part(value)
        return
    yield Term.RECORD, "", name
    yield from ((Term.PART, part.id, name) for part in parts_of(value).values())
    if not isinstance(value, RepositoryRecord):
        yield Term.KIND, str(value.__struct_config__.tag), name
    yield from ((Term.TOKEN, token.sha256, name) for token in tokens_of(value).values())
    if "tokens" in parts_of(value) or any(each.expires_at for each in tokens_of(value).values()):
        yield Term.JOB_TOKENS, "", name
    yield from ((Term.KEY, fingerprint, name) for fingerprint in fingerprints_of(value))
    yield from ((Term.SUBJECT, subject_text(*pair), name) for pair in subjects_of(value))
    if isinstance(value, User) and value.email:
        yield Term.EMAIL, value.email.lower(), name
    if isinstance(value, User | Group):
        granted = {*value.grants, *creators_of(value)}
        yield from ((Term.OWNER_GRANTEE, grantee, name) for grantee in granted)
        yield from ((Term.GRANTEE, grantee, name) for grantee in granted | named_by_rules(value))
    yield from (
        (Term.RULE_NAME, each, name)
        for rule in protect_of(value).values()
        for each in rule.names.difference(ROLES)
    )
    if any(rule.code_owners for rule in protect_of(value).values()):
        yield Term.CODE_OWNERS, "", name
    held: tuple[Token | Key | Job, ...] = (
        *tokens_of(value).values(),
        *keys_of(value).values(),
        *getattr(value, "jobs", {}).values(),
    )
    yield from ((Term.MAKER, maker, name) for maker in set(map(maker_of, held)) - {"", name})
    for by in {each.by for each in held}:
        yield from _parent_terms(by, name)
    match value:
        case Removed(renamed_to=present) if present:
            yield from ((Term.RENAMED, text, name) for text in ("", present))
            yield Term.GROUP_NUMBER, str(number_of(name)), name
        case User(admin=True):
            yield Term.ADMIN, "", name
        case Group():
            yield from ((Term.MEMBER, member, name) for member in value.members)
            yield Term.GROUP_NUMBER, str(number_of(name)), name
            if value.team:
                yield Term.TEAM, value.team.organization, name
        case RepositoryRecord():
            yield from (
                (Term.GRANTEE, grantee, name) for grantee in mentioned(value) | value.grants.keys()
            )
            yield from ((Term.WORD, text, name) for text in term_texts(value))
            if value.public:
                yield Term.PUBLIC, "", name
            if value.internal:
                yield Term.INTERNAL, "", name
        case Hook():
            yield from ((Term.HOOK_PATTERN, pattern, name) for pattern in value.repos)
            yield from ((Term.HOOK_PATTERN, each.key, name) for each in value.deleted)
            yield from ((Term.HOOK_OWNER, scope.partition("/")[0], name) for scope in value.scopes)
            yield Term.HOOK_MAKER, value.by, name
            yield from _parent_terms(value.origin, name)
            erased = any(each.erased_ms for each in value.deleted)
            states = {
                "unmigrated": value.owned is None,
                "unowned": not value.owned,
                "erased": erased,
                "mirror": value.is_mirror,
            }
            yield from ((Term.HOOK_STATE, state, name) for state, holds in states.items() if holds)


def _terms_in_part(entry: PartEntry | Dropped) -> Iterator[tuple[Term, str, str]]:
    if isinstance(entry, Dropped):
        yield Term.DROPPED, "", entry.part
        return
    yield Term.ENTRY, entry.part, entry.key
    token = entry.value
    if isinstance(token, Token):
        yield Term.TOKEN_ENTRY, token.sha256, entry.part
        maker = maker_of(token)
        if maker:
            yield Term.MAKER_ENTRY, maker, f"{entry.part}/{entry.key}"
        yield from _parent_terms(token.by, entry.part + IN_PART_MARK + entry.key)
        if token.expires_at:
            yield Term.EXPIRY, entry.part, f"{max(0, int(token.expires_at.timestamp())):012}"
        return
    kind = Term.MEMBER if entry.of == "members" else Term.GRANTEE
    yield Term.IN_PART, in_part_text(kind, entry.key), entry.part
    if entry.value == "admin":
        yield Term.ADMIN_ENTRY, entry.part, entry.key


def _parent_terms(by: str, place: str) -> Iterator[tuple[Term, str, str]]:
    for parent in parents_of(by):
        # An imported record may have any text here.
        if _PLAIN.fullmatch(parent.label):
            yield Term.PARENT, parent.holder, f"{parent.label}/{place}"


def in_part_text(kind: Term, text: str) -> str:
    return f"{kind}:{text}"


def maker_of(credential: Token | Key | Job) -> str:
    """Returns the account that has created a credential, or an empty string if that was an operator
    or is not known."""
    account = credential.by.partition("/")[0]
    return "" if account == OPERATOR else account


def subject_text(issuer: str, subject: str) -> str:
    return f"{issuer} {subject}"


class Stored:
    """One tag with its decoded blob.
    If the blob is unreadable, ``value`` is ``None`` and ``problem`` says why."""

    __slots__ = ("_terms", "blob", "name", "problem", "tag", "value")

    def __init__(self, tag: RefName, blob: bytes) -> None:
        self.tag = tag
        self.blob = blob
        self.problem = ""
        self.name: str = tag
        self.value: Value | None = None
        self._terms: frozenset[str] | None = None
        try:
            self.name, self.value = value_of(tag, blob)
        except (NameRefused, RecordRefused) as error:
            self.problem = str(error)

    @property
    def record(self) -> Record | None:
        return self.value if isinstance(self.value, Record) else None

    @property
    def terms(self) -> frozenset[str]:
        """The tag's terms, as the index stores them."""
        if self._terms is None:
            tag = self.tag
            found = (
                [(Term.UNREADABLE, "", str(tag))]
                if self.value is None
                else terms_of(self.name, self.value)
            )
            own = self.name if tag_of(self.name) == tag else None
            short = tag.removeprefix(_TAGS)
            short = short if short != tag else f"/{tag}"
            self._terms = frozenset(
                prefix_of(kind, text) + (name if name == own else f"{name} {short}")
                for kind, text, name in found
            )
        return self._terms


def prefix_of(kind: Term, text: str) -> str:
    """Returns the start of all terms with this kind and text.
    A text that is long or has unusual characters is hashed."""
    if not _PLAIN.fullmatch(text):
        text = "#" + sha256(text.encode(errors="surrogatepass")).hexdigest()
    return f"{kind}:{text} "


def unreadable_term(tag: RefName) -> str:
    """Returns the only term of an unreadable tag."""
    (term,) = Stored(tag, b"").terms
    return term


def target_of(term: str) -> tuple[str, RefName]:
    """Returns the name and the tag that a term leads to."""
    name, _, short = term.partition(" ")[2].partition(" ")
    if not short:
        return name, tag_of(name)
    return name, RefName(short[1:] if short.startswith("/") else _TAGS + short)


def words_of(text: str) -> list[str]:
    return _WORD.findall(normalize("NFKC", text).casefold())


def key_of(word: str) -> str:
    return word[:KEY_LETTERS] if word.isalpha() else word


def term_text(visibility: str, key: str) -> str:
    return f"{visibility[:2]}:{key}"


def term_texts(record: RepositoryRecord) -> set[str]:
    """Returns the texts of a repository's ``Term.WORD`` terms."""
    words = words_of(" ".join((record.about, *record.topics)))
    return {term_text(record.visibility, key_of(word)) for word in words}
