"""Decides who may do what. Every entry point calls ``decide`` before it reads or looks up anything.

A client has the highest right that ``rights`` finds, but never more than its credential allows.
Nothing else grants access, so access is denied if a record is missing or this node cannot read it.
``protect.py`` and ``edit.py`` only add restrictions, on ref updates and on record changes.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from enum import Enum, IntEnum
from typing import NamedTuple

from node.common.ports.errors import NodeError
from node.protocol.features import Feature
from node.protocol.model.ids import NodeId, OwnerId, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.times import UNDECIDED
from node.records.access.actors import Actor
from node.records.access.credentials import links
from node.records.access.credentials.makers import Made
from node.records.access.credentials.sign_outs import Session
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token, sha256_of
from node.records.access.hooks.hooks import OPERATOR, PREFIX
from node.records.access.protection import exemptions
from node.records.access.records import (
    ACCESS_REPOSITORY,
    RESERVED,
    SYSTEM,
    Group,
    Name,
    Removed,
    User,
    keys_of,
    tag_of,
    tokens_of,
)
from node.records.access.state import ENTRY_BYTES, AccessState
from node.records.access.terms import maker_of
from node.records.catalog.repositories import requested_name

CLUSTER = OwnerId("*")
"""A placeholder for the whole cluster, used where a repository, an account or a group is
expected."""

SELF = OwnerId("-")
"""The target that stands for the caller itself.
Every valid credential has all rights on this target."""


@dataclass(frozen=True, slots=True)
class Creation:
    """The target that stands for creating repositories under an owner. The owner's admins have
    ``ADMIN`` on it, and so do a group's creators, and its writers if it lets them create."""

    key: OwnerId


@dataclass(frozen=True, slots=True)
class Report:
    """The target that stands for a report to the admins of a repository.
    It changes nothing and has no secret, so it needs the role, but no token that can write."""

    about: Name | RepositoryName

    @property
    def key(self) -> Name:
        return self.about if isinstance(self.about, str) else self.about.key


@dataclass(frozen=True, slots=True)
class Proposing:
    """The target that stands for making proposals in a repository, on which a client needs
    ``PROPOSE``. Unlike the repository itself, it may be closed to a writer."""

    key: RepoId


Target = Name | RepositoryName | Creation | Report | Proposing
"""The object on which a right is required.
A repository is given by its id, or as a name returned by ``Access.resolve``."""

UNDECIDED_EXPIRY = (
    f"{UNDECIDED}, so it accepts and issues no credentials that expire: try again, "
    "or use another node"
)


class Right(IntEnum):
    """A level of access that a client holds or a request requires.
    Each right includes all lower ones."""

    NONE = 0
    """Open to all: liveness and the caller's own identity."""
    FETCH = 1
    """Clone, fetch and list refs. A public repository grants this right to anonymous clients."""
    READ = 2
    """Fetch, and also read the history of pushes, which identifies people and machines."""
    PROPOSE = 3
    """Send objects and large files, as a proposal needs. No role has exactly this right, but
    ``decide`` gives it to the readers who may propose."""
    WRITE = 4
    """Push."""
    ADMIN = 5
    """Manage settings, grants and tokens, and delete the repository. An admin of an account or
    group may also create repositories under it, and a cluster admin may do everything."""
    OPERATOR = 6
    """The right to run operations that require a node's private key."""

    def __str__(self) -> str:
        return "read" if self is Right.FETCH else self.name.lower()


RIGHTS = {
    "read": Right.READ,
    "propose": Right.PROPOSE,
    "write": Right.WRITE,
    "admin": Right.ADMIN,
    "all": Right.ADMIN,
}
"""Maps the role and scope names used in records to rights."""


def rights(access: AccessState, holder: str, on: Name) -> Iterator[tuple[Right, str]]:
    """Yields a (right, reason) pair for each right that ``holder`` has on the target ``on``. The
    holder is an account, a repository (for its tokens) or the cluster (for operators). The target
    is a repository, account, group, hook or cluster."""
    yield from _cached_roles(access, holder, on)
    settings = access.named(on)
    if settings.public:
        yield Right.READ, "public"
    if settings.internal and access.user(holder):
        yield Right.READ, "internal"


def is_guest(access: AccessState, holder: str, repository: RepoId) -> bool:
    """Whether ``holder`` has no right on the repository beyond what its visibility gives."""
    name = access.lists.subject(repository)
    return not _cached_roles(access, holder, name)


def _cached_roles(access: AccessState, holder: str, on: Name) -> tuple[tuple[Right, str], ...]:
    """One page asks for the same roles dozens of times."""
    roles: tuple[tuple[Right, str], ...] | None = access.known_roles.get((holder, on))
    if roles is None:
        roles = tuple(_roles(access, holder, on))
        access.known_roles.put((holder, on), roles, 1 + len(on) // ENTRY_BYTES)
    return roles


def _roles(access: AccessState, holder: str, on: Name) -> Iterator[tuple[Right, str]]:
    prefix, _, repository = on.partition("/")
    owner = access.present_owner(prefix)
    user = access.user(holder)
    settings = access.named(on)
    if on == SELF:
        yield (Right.ADMIN if holder else Right.NONE), "yourself"
        return
    if holder == CLUSTER:
        yield Right.OPERATOR, "operator"
    if user and user.admin:
        yield Right.ADMIN, "cluster admin"
    if holder in (owner, on):
        yield Right.ADMIN, "owner"
    hook = access.hook(on)
    if hook:
        if not hook.owned and access.present_owner(hook.by) == holder:
            yield Right.ADMIN, "maker"
        if hook.owned and all(
            _highest(access, holder, RepoId(scope)) >= Right.ADMIN for scope in hook.scopes
        ):
            yield Right.ADMIN, "admin of the hook's repositories"
    role = access.role_among(access.members(owner), holder)
    if role:
        yield RIGHTS[role], f"member of {owner}"
    yield from _granted(access, holder, settings.grants)
    # Grants apply neither to the owner itself nor to its deleted repositories, which have no name.
    if repository:
        for right, reason in _granted(access, holder, access.owner_grants(owner)):
            yield right, f"{reason}, for all of {owner}"


def _granted(
    access: AccessState, holder: str, grants: Mapping[str, str]
) -> Iterator[tuple[Right, str]]:
    for name in (holder, *access.groups_of(holder)) if grants else ():
        role = access.role_among(grants, name)
        if role:
            yield RIGHTS[role], "granted" if name == holder else f"member of {name}"


def every_repository(owner: str) -> RepoId:
    """Returns the name on which a client has the rights that it has in all of the owner's
    repositories."""
    return RepoId(f"{owner}/*")


def _may_create(access: AccessState, holder: str, has: Right, owner: str) -> bool:
    """Whether a group lets this holder create repositories, although it is none of its admins."""
    group = access.record(owner)
    if not isinstance(group, Group):
        return False
    is_creator = any(_granted(access, holder, group.creators))
    return is_creator or (group.writers_create and has is Right.WRITE)


def _closed(access: AccessState, who: Who, right: Right, on: Name) -> str:
    """Returns why the request is refused regardless of the client's rights, or an empty string."""
    if right > Right.READ and on == ACCESS_REPOSITORY.key:
        return f"the repository {on} is reserved for the access records: the nodes maintain it"
    if right > Right.READ and who.holder != CLUSTER:
        if on.startswith(f"{SYSTEM}/"):
            return f"the name {on} is reserved for the cluster's own use: ask an operator"
        if on in RESERVED:
            return f"the name {on} is reserved: choose another one"
    if right is Right.WRITE and access.named(on).archived:
        is_exempt = exemptions.is_exempt(access.named(on), exemptions.ARCHIVED, who.exemption)
        if is_exempt and right_to_record(access, who, on) >= Right.ADMIN:
            return ""
        return (
            f"the repository {on} is archived, and accepts no pushes until an admin unarchives it"
        )
    if right is Right.PROPOSE:
        return _closed_to_proposals(access, who, on)
    return ""


def _closed_to_proposals(access: AccessState, who: Who, on: Name) -> str:
    settings = access.named(on)
    if refusal := Feature.PROPOSALS.refusal("a proposal", access.level):
        return refusal
    if "/" not in on:
        return "only a repository accepts proposals"
    if settings.archived:
        return (
            f"the repository {on} is archived, and accepts no proposals "
            "until an admin unarchives it"
        )
    if settings.proposals == "off":
        return (
            f"{on} accepts no proposals: ask an admin to run "
            f"'gitquorum repo edit {on} --proposals members'"
        )
    if not access.user(who.holder):
        return f"a proposal needs an account, and {who.name} has none: use an account's token"
    if who.refs:
        return f"the {who.noun} {who.name} is limited to refs, and cannot propose: use another"
    if settings.proposals == "members" and not _cached_roles(access, who.holder, on):
        return f"a proposal needs a role in {on}, and {who.holder} has none: ask an admin"
    return ""


# ---------------------------------------------------------------- the caller


@dataclass(frozen=True, slots=True)
class Login:
    """An identity from a JWT that an issuer has signed (``logins.py``)."""

    issuer: str
    subject: str
    claims: frozenset[tuple[str, str]]
    """All string claims, as (name, value) pairs."""
    user_id: str = ""
    """What identifies the person in all tokens of an issuer whose subjects differ
    (``links.py``)."""


class Link(NamedTuple):
    """The link that admits a login to an account."""

    account: str
    label: str
    subject: str


@dataclass(frozen=True, slots=True)
class Credential:
    """The credential that a client has presented. If no field is set, the client is anonymous."""

    sha256: str = ""
    """The hash of a token's secret."""
    operator: NodeId | None = None
    """The node whose key has signed the request."""
    login: Login | None = None
    """A company login, or a CI job's login."""
    flaw: str = ""
    """An error message with advice, set if the client presented an invalid credential."""
    unsure: str = ""
    """Why this node cannot verify the credential at the moment."""
    maker: str = ""
    """The name of a webhook's creator, when the webhook reads with that creator's rights.
    A client cannot set this field."""
    actor: str = ""
    """The pusher's ``Who.name``, as recorded by an outpost (H6). A client cannot set this field."""
    expired: Token | Key | None = None
    """The token or key used for the push, if it has since expired and been removed or replaced."""
    key: str = ""
    """The fingerprint of an SSH key whose signature was verified (S1).
    Over HTTP, this field is set only from a ticket."""
    only: tuple[RepoId, Right] | None = None
    """For a ticket, the only repository that it is valid for, and the highest right that it allows
    (``tickets.py``)."""
    exemption: str = ""
    """The digest of the secret that an import or a restore has sent (``exemptions.py``)."""
    session: Session | None = field(default=None, compare=False)
    """The browser session that has presented the credential."""

    @classmethod
    def of(cls, secret: str) -> Credential:
        return cls(sha256_of(secret))


@dataclass(frozen=True, slots=True)
class Who:
    """The identity of a credential's holder, according to the access records."""

    name: str
    """The name in history and logs, such as ``ada/laptop``, ``acme/web/ci`` or
    ``operator/node-1``."""
    may: Right
    """The highest right that the credential allows."""
    holder: str = ""
    """The account or repository that owns the token. For an operator it is ``CLUSTER``."""
    ends: date | None = None
    problem: str = ""
    """Why the credential is not valid, and what to do."""
    noun: str = "token"
    """The name for this kind of credential in messages."""
    refs: tuple[str, ...] = ()
    """The only refs that the credential may write (``protect.py``).
    If empty, the credential may write any ref."""
    exemption: str = ""
    """As in ``Credential``."""
    expires_at: datetime | None = None


def client_of(name: str) -> str:
    """Returns the key for fair scheduling, given a ``Who.name``. All tokens of an account count as
    one client, but each token of a repository counts as a separate client. The key is empty for an
    anonymous caller."""
    actor = Actor.parse(name)
    if actor.is_repository_token or actor.is_operator:
        return name
    return actor.holder if actor.label else ""


def holder_of_locks(who: Who) -> str:
    """Returns the owner of the caller's locks.
    All tokens and keys of an account share its locks."""
    return client_of(who.name) or who.name


def owns_lock(access: AccessState, who: Who, holder: str) -> bool:
    """Whether a lock with this holder is the caller's, even if the account or the repository has
    been renamed since. Only the repository's own credentials can lock its files, so their labels
    tell them apart."""
    own = holder_of_locks(who)
    caller = Actor.parse(own)
    locker = Actor.parse(holder)
    if caller.is_repository_token and locker.is_repository_token:
        return caller.label == locker.label
    return own == access.present_owner(holder)


ANONYMOUS = Who("anonymous", Right.FETCH)


def identify(
    access: AccessState, credential: Credential, now: datetime, on: Name = CLUSTER, shown: str = ""
) -> Who:
    """Identifies a credential's holder.
    A CI job may have access to several repositories, so ``on`` selects one of them."""
    if credential.operator:
        return Who(f"operator/{credential.operator}", Right.OPERATOR, CLUSTER)
    if credential.flaw or credential.unsure:
        return Who("unknown", Right.NONE, problem=credential.flaw or credential.unsure)
    if credential.login:
        return _signed_in(access, credential.login, on, shown or on)
    if credential.key:
        return _holder_of_key(access, credential.key, now)
    if credential.actor:
        return _actor(access, credential.actor, credential.expired)
    if credential.sha256:
        return _holder_of_token(access, credential.sha256, now)
    if credential.maker:
        return _hook_of(access, access.present_owner(credential.maker))
    return ANONYMOUS


def _holder_of_token(access: AccessState, sha256: str, now: datetime) -> Who:
    held = access.token(sha256)
    if held is None:
        problem = "this token is unknown or was revoked: use another one"
        return Who("unknown", Right.NONE, problem=problem)
    holder, name, token = held
    may, problem = allowed_by(access, holder, token)
    if token.ended(now):
        end = token.expires_at or token.ends
        problem = f"the token {holder}/{name} ended on {end}: use another one"
    return Who(
        name=f"{holder}/{name}",
        may=Right.NONE if problem else may,
        holder=holder,
        ends=token.ends,
        problem=problem,
        noun="token",
        refs=token.refs,
        expires_at=token.expires_at,
    )


def _holder_of_key(access: AccessState, fingerprint: str, now: datetime) -> Who:
    found = [
        (holder, name, key)
        for holder in access.key_holders(fingerprint)
        for name, key in keys_of(access.records[holder]).items()
        if key.fingerprint == fingerprint
    ]
    if len(found) != 1:  # never guess between several holders (S3)
        if found:
            problem = "has several holders: ask a cluster admin"
        else:
            problem = "is unknown or was removed: use another one"
        return Who("unknown", Right.NONE, problem=f"the key {fingerprint} {problem}", noun="key")
    holder, name, key = found[0]
    may, problem = allowed_by(access, holder, key)
    if key.ended(now):
        problem = f"the key {holder}/{name} ended on {key.ends}: remove it, and use another one"
    return Who(
        name=f"{holder}/{name}",
        may=Right.NONE if problem else may,
        holder=holder,
        ends=key.ends,
        problem=problem,
        noun="key",
        refs=key.refs,
    )


def _actor(access: AccessState, actor: str, expired: Token | Key | None) -> Who:
    """Identifies who pushed to an outpost.
    The pusher's credential must still exist, or must have expired after the push."""
    holder, _, name = actor.rpartition("/")
    if holder == "operator":
        return Who(actor, Right.OPERATOR, CLUSTER)
    # The account or the repository may have been renamed since.
    if "/" in holder:
        holder = access.lists.subject(access.lists.id_of(holder))
    else:
        holder = access.present_owner(holder)

    record = access.records.get(holder)
    user = access.user(holder)
    problem = _disabled(access, holder)
    if problem:
        return Who(actor, Right.NONE, holder, problem=problem)
    found: Made | None = expired if user or "/" in holder else None
    found = found or tokens_of(record).get(name) or keys_of(record).get(name)
    found = found or access.named(holder).jobs.get(name)
    if found:
        may, problem = allowed_by(access, holder, found)
        return Who(actor, may, holder, problem=problem, refs=getattr(found, "refs", ()))
    if user and name in user.links:
        return Who(actor, RIGHTS["all"], holder)
    return Who(actor, Right.NONE, problem=f"{actor} was revoked")


def allowed_by(access: AccessState, holder: str, credential: Made) -> tuple[Right, str]:
    """Returns the highest right that a credential allows, and the reason if that is none.

    Its maker may know the secret. So it stops while the maker is disabled or removed, and the
    credential of a repository allows no more than its maker may do there.
    """
    problem = _disabled(access, holder)
    if problem:
        return Right.NONE, problem
    may = RIGHTS[credential.may]
    maker = maker_of(credential)
    if maker in ("", holder):
        return may, ""
    maker = access.present_owner(maker)
    if has_left(access, maker):
        may = Right.NONE
    elif "/" in holder and access.user(maker):
        # The first role usually suffices, which saves a search of the maker's groups.
        suffices = any(right >= may for right, _ in rights(access, maker, RepoId(holder)))
        may = may if suffices else _highest(access, maker, RepoId(holder))
    if may is Right.NONE:
        return (
            may,
            f"this credential's creator, {maker}, has lost access: ask for a new one",
        )
    return may, ""


def has_left(access: AccessState, account: str) -> bool:
    """Whether an account is disabled or removed, or may be so because its record is unreadable."""
    match access.record(account):
        case User(disabled=disabled):
            return disabled
        case None:
            return tag_of(account) in access.unreadable
        case record:
            return isinstance(record, Removed)


def _disabled(access: AccessState, holder: str) -> str:
    user = access.user(holder)
    if user and user.disabled:
        return f"the account {holder} is disabled: ask a cluster admin"
    return ""


def _hook_of(access: AccessState, maker: str) -> Who:
    if maker == OPERATOR:
        return Who(f"{maker}/hook", Right.READ, CLUSTER)
    problem = _disabled(access, maker) if access.user(maker) else f"there is no account {maker}"
    return Who(f"{maker}/hook", Right.NONE if problem else Right.READ, maker, problem=problem)


def link_of(access: AccessState, login: Login) -> Link | None:
    for subject in links.candidates(login.subject, login.user_id):
        for name in access.subject_holders(login.issuer, subject):
            user = access.user(name)
            if not user:
                continue
            label = links.admitting(user.links, login.issuer, subject, login.user_id)
            if label:
                return Link(name, label, subject)
    return None


def _signed_in(access: AccessState, login: Login, on: Name, shown: str) -> Who:
    """Identifies a login as its linked account, or else as a matching CI job."""
    issuer = login.issuer
    subject = login.subject
    link = link_of(access, login)
    if link:
        problem = _disabled(access, link.account)
        return Who(
            f"{link.account}/{link.label}",
            Right.NONE if problem else RIGHTS["all"],
            link.account,
            problem=problem,
        )
    jobs = [
        _job(access, name, label, job)
        for name in access.subject_holders(issuer, subject)
        for label, job in access.named(name).jobs.items()
        if (job.issuer, job.sub) == (issuer, subject) and job.claims.items() <= login.claims
    ]
    if jobs:
        return max(jobs, key=lambda who: (who.holder == on, who.may))
    advice = links.advice(issuer, login.user_id or subject)
    if "/" in on:
        advice += f" (for a CI job: {links.command(f'repo job {shown} NAME {issuer}', subject)})"
    return Who(
        "unknown", Right.NONE, problem=f"no account here has this login of {issuer}: {advice}"
    )


def _job(access: AccessState, repository: str, label: str, job: Made) -> Who:
    may, problem = allowed_by(access, repository, job)
    return Who(f"{repository}/{label}", may, repository, problem=problem)


# ---------------------------------------------------------------- decisions


class Ruling(Enum):
    ALLOWED = "allowed"
    UNIDENTIFIED = "unidentified"
    """The client must present a credential, or a different one."""
    HIDDEN = "hidden"
    """The client is answered exactly as if the repository did not exist."""
    FORBIDDEN = "forbidden"
    UNKNOWN = "unknown"
    """A record is unreadable or an issuer's keys are missing, so this node cannot decide.
    Another node might be able to."""


class Decision(NamedTuple):
    answer: Ruling
    who: Who
    reason: str = ""
    """A sentence that tells the client why it was refused, and what to do."""


class AccessRefused(NodeError):
    """The caller lacks permission, or this node cannot check permissions.
    ``decision`` is safe to show to the caller."""

    def __init__(self, decision: Decision) -> None:
        super().__init__(decision.reason)
        self.decision = decision


def decide(
    access: AccessState, credential: Credential, now: datetime, right: Right, on: Target = CLUSTER
) -> Decision:
    """Decides whether a client has ``right`` on a repository, an account, a group or the cluster.

    Creating a repository requires ``ADMIN`` on ``Creation``, because grants on the name may be left
    from a deleted repository.
    """
    if right is Right.PROPOSE and not isinstance(on, Proposing):
        writing = _decide(access, credential, now, Right.WRITE, on)
        if writing.answer not in (Ruling.FORBIDDEN, Ruling.UNKNOWN):
            return writing
        proposing = _decide(access, credential, now, right, on)
        is_meant = proposing.answer is Ruling.ALLOWED or proposing.who.may is Right.PROPOSE
        return proposing if is_meant else writing
    return _decide(access, credential, now, right, on)


def _decide(
    access: AccessState, credential: Credential, now: datetime, right: Right, on: Target
) -> Decision:
    is_report = isinstance(on, Report)
    on = on.about if isinstance(on, Report) else on
    key = on if isinstance(on, str) else on.key
    creates = isinstance(on, Creation)
    shown = requested_name(on).key if isinstance(on, RepositoryName) else key
    on = access.lists.subject(key)

    who = identify(access, credential, now, on, shown)
    if credential.exemption and who is not ANONYMOUS:
        who = replace(who, exemption=credential.exemption)
    if credential.only:
        repository, ticket_right = credential.only
        most = ticket_right if repository == access.lists.home_id(key) else Right.NONE
        if who.may > most:
            who = replace(who, may=most, noun="ticket of")

    has = _highest(access, who.holder, on)
    closed = _closed(access, who, right, on)
    if creates and has < Right.ADMIN and _may_create(access, who.holder, has, on):
        has = Right.ADMIN
    if right is Right.PROPOSE and has is Right.READ:
        has = Right.PROPOSE  # ``closed`` has the conditions
    # A repository's credentials count as its owner, and only their scope keeps them from reports.
    # A token that is limited to refs is meant for a job.
    is_personal = is_report and access.user(who.holder) and not who.refs
    may = Right.ADMIN if is_personal and who.may >= Right.READ else who.may
    if min(has, may) >= right and not closed:
        return Decision(Ruling.ALLOWED, who)

    # The request is refused. The rest chooses what the client is told.
    target = "the cluster" if key == CLUSTER else shown
    needed = "the right to propose" if right is Right.PROPOSE else right
    needs = "this needs an account" if key == SELF else f"this needs {needed} on {target}"
    if who is ANONYMOUS:
        return Decision(Ruling.UNIDENTIFIED, who, f"{needs}: sign in with a token")
    if credential.unsure:
        return Decision(Ruling.UNKNOWN, who, credential.unsure)
    if access.unreadable:
        reason = "this node cannot read every access record: try again, or ask another node"
        return Decision(Ruling.UNKNOWN, who, reason)
    if who.problem:
        return Decision(Ruling.UNIDENTIFIED, who, who.problem)
    if has < Right.FETCH and ("/" in on or on.startswith(PREFIX)):
        return hidden(who, shown)
    if closed:
        return Decision(Ruling.FORBIDDEN, who, closed)
    if has >= right:
        reason = f"{needs}, and the {who.noun} {who.name} allows only {who.may}: use another one"
    else:
        reason = f"{needs}, and {who.holder} has {has}: ask an {max(right, Right.ADMIN)}"
    return Decision(Ruling.FORBIDDEN, who, reason)


def sign_in_needed(why: str) -> AccessRefused:
    """Builds the refusal that makes an anonymous client of a public repository send a token."""
    return AccessRefused(Decision(Ruling.UNIDENTIFIED, ANONYMOUS, f"{why}: sign in with a token"))


def hidden(who: Who, repository: Name) -> Decision:
    """Builds a refusal that does not reveal whether the repository exists."""
    return Decision(
        Ruling.HIDDEN, who, f"no {repository} here, or {who.holder or who.name} may not read it"
    )


def right_of(access: AccessState, who: Who, on: Name) -> Right:
    """Returns a client's right on ``on``, for filtering lists.
    Pass a repository's ID, and a ``who`` from this state."""
    name = access.lists.subject(on)
    return min(who.may, _highest(access, who.holder, name))


def right_to_record(access: AccessState, who: Who, name: Name) -> Right:
    """Like ``right_of``, but takes the name of a record."""
    return min(who.may, _highest(access, who.holder, name))


def _highest(access: AccessState, holder: str, on: Name) -> Right:
    return max((right for right, _ in rights(access, holder, on)), default=Right.NONE)
