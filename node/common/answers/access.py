"""Identities, tokens and permissions."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from node.common.answers.common import EXAMPLES, TIME, TXN, Day, Default, Notes, Time, example
from node.common.answers.effects import Effect
from node.common.answers.records import ShownRecord

CHANGE = {
    "record": "alice/project",
    "setting": "grants",
    "name": "bob",
    "before": "read",
    "after": "write",
    "trashed": "",
    "text": "alice/project: grant bob: read → write",
}


@example(
    {
        "access": "tokens",
        "name": "ada/laptop",
        "account": "ada",
        "may": "admin",
        "cluster_admin": True,
        "ends": "2027-12-17",
        "expires_at": None,
        "refs": [],
    }
)
class WhoAmI(TypedDict):
    """The identity of a request's sender."""

    access: Annotated[Literal["tokens", "open"], "open means that authentication is off."]
    name: Annotated[
        str, "The name that history records: account and token, operator and node, or anonymous."
    ]
    account: Annotated[str, "Empty for operators and anonymous callers."]
    may: Annotated[str, "The most that the token allows: read, propose, write or admin."]
    cluster_admin: bool
    ends: Annotated[Day | None, "The last day on which the token works."]
    expires_at: Annotated[Time | None, "The expiry time, if the lifetime was given in minutes."]
    refs: Annotated[list[str], "The only refs that the token may write. Empty if it may write any."]


@example({"records": {"acme": {"kind": "group", "members": {"bob": "write"}}}, "next": None})
class AccessPage(TypedDict):
    """Records of accounts, groups and repositories, in the order of their names."""

    records: Annotated[dict[str, ShownRecord], dict[str, Any]]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]


@example(
    {
        "version": 7,
        "at": TIME,
        "actor": "ada/laptop",
        "node_id": "node-1",
        "record": "alice/project",
        "before": {"grants": {"bob": "read"}},
        "after": {"grants": {"bob": "write"}},
        "problem": "",
    }
)
class AccessChange(TypedDict):
    """A change that one person made to one access record."""

    version: Annotated[
        int, "The version of all access records. Records that changed together share it."
    ]
    at: Time
    actor: str
    node_id: Annotated[str, "The node that took the request."]
    record: Annotated[str, "An account, a group or a repository."]
    before: Annotated[
        dict[str, Any] | None,
        (
            "Null if there was no record. "
            "A field that is counted in ``total`` has only the entries that changed."
        ),
    ]
    after: Annotated[dict[str, Any] | None, "Null if the record was removed."]
    problem: Annotated[str, "Why this node cannot show before or after. Empty if it can."]
    former: NotRequired[
        Annotated[int, Default(0), "The former log that has this change, and counts its version."]
    ]


@example({"changes": [EXAMPLES["AccessChange"]], "next": None})
class AccessLog(TypedDict):
    """Changes of accounts, groups, tokens and rights, oldest first."""

    changes: list[AccessChange]
    next: Annotated[int | None, "``since`` of the next page; the Link header has it too."]
    notes: NotRequired[
        Annotated[list[str], Default([]), "Why changes of the range of time may be missing."]
    ]
    incomplete: NotRequired[
        Annotated[bool, Default(False), "True if records of this page are lost or unreadable."]
    ]
    former_logs: NotRequired[
        Annotated[int, Default(0), "How many logs from before restores the caller may read."]
    ]


@example(CHANGE)
class SettingChange(TypedDict):
    """A change of one setting of a record, or of one of its entries."""

    record: Annotated[str, "An account, a group, a repository or a hook."]
    setting: Annotated[
        str, "The record's field, or owner. Empty if a whole hook is added or removed."
    ]
    name: Annotated[
        str,
        "The member, grantee, pattern, credential or issuer. Empty if the setting has no entries.",
    ]
    before: Annotated[
        Any, "Null if absent. For a long list that is removed as a whole, its length."
    ]
    after: Annotated[Any, "Null if absent."]
    trashed: Annotated[str, "The repository's ID, if it is in the trash."]
    text: str


@example(
    {
        "changed": True,
        "version": 7,
        "transaction_id": TXN,
        "committed_on": ["node-1", "node-2", "node-3"],
        "quorum": 2,
    }
)
class AccessChanged(TypedDict):
    """Confirms that a change of access rights is stored on a quorum of nodes."""

    changed: Annotated[
        bool, "False if nothing was written: nothing needed to change, or it was a dry run."
    ]
    version: int
    transaction_id: str
    committed_on: list[str]
    quorum: int
    changes: NotRequired[
        Annotated[
            list[SettingChange], Default([]), "What PATCH /access has changed, or would change."
        ]
    ]
    effects: NotRequired[
        Annotated[
            list[Effect],
            Default([]),
            "What was made with the tokens, logins and admin roles that PATCH /access ends.",
        ]
    ]
    notes: NotRequired[Notes]
    basis: NotRequired[
        Annotated[
            str, Default(""), "For If-Match: a digest of the entries that the patch is merged into."
        ]
    ]


@example(
    {
        "token": "gqt_0pXvHq5Yt1mR8sKd2bLw9cNfAeUjGi3Z",
        "name": "alice/project/ci",
        "may": "read",
        "ends": "2027-03-17",
        "expires_at": None,
        "refs": [],
    }
)
class TokenMade(TypedDict):
    """A new token."""

    token: Annotated[str, "The secret. It is shown only once."]
    name: str
    may: str
    ends: Day | None
    expires_at: Annotated[Time | None, "The expiry time, if the lifetime was given in minutes."]
    refs: Annotated[list[str], "The only refs that the token may write. Empty if it may write any."]


@example({"who": "bob", "may": "write", "because": "granted"})
class Role(TypedDict):
    """One user's or credential's access to a repository."""

    who: str
    may: str
    because: str


@example(
    {
        "repo_id": "alice/project",
        "access": [{"who": "bob", "may": "write", "because": "granted"}],
        "next": None,
    }
)
class RepositoryAccess(TypedDict):
    """Everybody who may use a repository."""

    repo_id: str
    access: list[Role]
    account: NotRequired[
        Annotated[
            str | None, Default(None), "The present name of the account that the query selects."
        ]
    ]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]


_USE = {"name": "ci", "kind": "token", "last_used": "2027-03-17", "unused_after": "2027-03-17"}


@example(_USE)
class CredentialUse(TypedDict):
    """The last use of a token or key. If both days are equal, its day is known exactly.
    Days are in UTC."""

    name: str
    kind: Literal["token", "key"]
    last_used: Annotated[
        Day | None, "The last day with a recorded use. Null does not mean that it was never used."
    ]
    unused_after: Annotated[
        Day | None, "It was not used on any later day. Null if a node's record is unavailable."
    ]


@example({"credentials": [_USE], "next": "Y2k"})
class LastUsePage(TypedDict):
    """Tokens and keys, in the order of their names."""

    credentials: list[CredentialUse]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]


@example({"name": "alice/project", "used_bytes": 48_211, "quota_bytes": 1_073_741_824})
class Quota(TypedDict):
    """The storage used and the storage allowed, for one repository or for all repositories of an
    owner."""

    name: str
    used_bytes: Annotated[
        int, "The size of one copy of the packs, their indexes and the large files."
    ]
    quota_bytes: Annotated[int | None, "Null if there is no quota."]


_RULE = {
    "pattern": "HEAD",
    "owner": "alice",
    "push": ["write"],
    "force": ["admin"],
    "statuses": ["ci/build"],
    "strict": False,
    "bypass": [],
    "reporters": ["write"],
    "approvals": 1,
    "approvers": ["write"],
    "code_owners": False,
    "skip_review": [],
}


@example(_RULE)
class ProtectionRule(TypedDict):
    """A rule for the refs that match a pattern.
    The lists of names contain roles, accounts and groups."""

    pattern: Annotated[str, "HEAD stands for the default branch."]
    owner: Annotated[
        str | None,
        "The owner from which the rule is inherited. Null for the repository's own rules.",
    ]
    push: list[str]
    force: Annotated[list[str], "Who may also force-push, delete, or move a tag."]
    statuses: Annotated[
        list[str], "The contexts that must be success on the commit that a ref moves to."
    ]
    strict: Annotated[bool, "Whether that commit must contain the ref's current commit."]
    bypass: Annotated[list[str], "Who is exempt from statuses and strict."]
    reporters: Annotated[
        list[str], "Whose statuses count. token:NAME is a token or CI job of the repository."
    ]
    approvals: Annotated[
        int | None,
        "How many approvals a pull request needs. Unless it is null, the branches move only "
        "by a merge, and statuses and strict apply to the request's head.",
    ]
    approvers: Annotated[list[str], "Whose approvals count."]
    code_owners: NotRequired[
        Annotated[bool, "Whether each changed path needs the approval of one of its owners."]
    ]
    skip_review: Annotated[list[str], "Who is exempt from approvals and code_owners."]


@example({"repo_id": "alice/project", "rules": [_RULE]})
class ProtectionRules(TypedDict):
    """The rules of a repository and of its owner. A write must satisfy every rule that matches."""

    repo_id: str
    rules: list[ProtectionRule]
