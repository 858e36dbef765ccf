"""Access records as JSON, which is how ``GET /access``, an export and a backup have them.

``node/records/access/records.py`` defines the records and explains their fields. A field that has
its default value is absent.
"""

from typing import Annotated, Any, Literal, Required, TypedDict

from node.common.answers.common import Day, Time


class ShownToken(TypedDict, total=False):
    sha256: str
    may: str
    ends: Day | None
    by: str
    expires_at: Time
    refs: list[str]


class ShownKey(TypedDict, total=False):
    key: Required[str]
    may: str
    ends: Day | None
    by: str
    refs: list[str]
    title: str


class ShownJob(TypedDict, total=False):
    issuer: Required[str]
    sub: Required[str]
    claims: dict[str, str]
    may: str
    by: str


ShownRule = dict[str, Any]
"""Its fields are those of ``Protection``, which ``protection/fields.py`` describes."""


class ShownDeletion(TypedDict, total=False):
    name: Required[str]
    version: Required[int]
    erased_ms: int


class ShownAutolink(TypedDict, total=False):
    url: str
    numeric: bool


class ShownRun(TypedDict):
    kind: Literal["restore", "import"]
    source: str


class ShownRecord(TypedDict, total=False):
    """A record of any kind. Only a repository's record has no ``kind``."""

    kind: Literal["user", "group", "removed", "hook"]
    quota_bytes: int
    grants: Annotated[dict[str, str], "The grants of an owner apply to all of its repositories."]
    protect: dict[str, ShownRule]
    autolinks: dict[str, ShownAutolink]
    forbidden_methods: Annotated[list[str], "Up to two of `merge`, `squash` and `rebase`."]
    delete_merged_branches: bool
    tokens: dict[str, ShownToken]
    keys: dict[str, ShownKey]
    imported: dict[str, str]

    # An account
    admin: bool
    disabled: bool
    links: dict[str, str]
    email: str
    email_issuer: Annotated[str, "The issuer whose sign-ins keep the address up to date."]
    commit_email: Annotated[str, "The address in the commits that the cluster makes."]
    unconfirmed_email: Annotated[str, "Only in logs and in the changes of an edit."]
    mail_off: bool
    muted: Annotated[list[str], "The digests of the muted pull requests."]
    muted_count: Annotated[int, "Logs and the changes of an edit have this instead of `muted`."]

    # A group
    members: dict[str, str]
    team: dict[str, str]
    writers_create: bool
    creators: Annotated[dict[str, str], "Who else may create repositories. Each role is `admin`."]

    # A removed account or group
    renamed_to: str

    # A repository
    about: str
    topics: list[str]
    public: bool
    internal: bool
    archived: bool
    proposals: Annotated[str, "Who may propose: off, accounts, or by default members."]
    jobs: dict[str, ShownJob]
    archive_lfs: bool
    terraform_auto_merge: bool
    lost_files: list[str]
    unfinished: ShownRun

    # A hook
    url: str
    repos: list[str]
    by: str
    made_with: Annotated[str, "The credential with which its creator chose the URL, if known."]
    since: int
    format: str
    secret: str
    content_type: str
    events: Annotated[list[str], "Only in logs and in the changes of an edit."]
    unused_events: Annotated[list[str], "The events other than pushes. Logs have `events` instead."]
    pushes: bool
    active: bool
    owned: bool
    refs: list[str]
    deleted: list[ShownDeletion]
    overwrite: list[str]
