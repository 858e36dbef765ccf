"""Renaming repositories and owners, and the trash."""

from typing import Annotated, NotRequired, TypedDict

from node.common.answers.access import SettingChange
from node.common.answers.common import TIME, TXN, Notes, Time, example

_TRASHED = {
    "id": "alice/project",
    "repo_id": "alice/project",
    "deleted_by": "alice/laptop",
    "deleted_at": TIME,
    "expires_at": TIME,
}


@example(
    {
        "repo_id": "acme/shop",
        "id": "alice/project",
        "changed": True,
        "transaction_id": TXN,
        "changes": [],
    }
)
class Named(TypedDict):
    """A repository was renamed, undeleted or erased."""

    repo_id: Annotated[str, "Its name."]
    id: Annotated[str, "Its permanent id."]
    changed: bool
    transaction_id: str
    notes: NotRequired[Notes]
    changes: Annotated[list[SettingChange], "What a new owner has changed in the rights."]


@example(_TRASHED)
class Trashed(TypedDict):
    """A deleted repository that can be undeleted."""

    id: str
    repo_id: Annotated[str, "Its last name. Several repositories may have had it."]
    deleted_by: str
    deleted_at: Time
    expires_at: Time


@example({"days": 7})
class TrashSettings(TypedDict):
    """How long deleted repositories are kept."""

    days: Annotated[int, "The number of days. If it is 0, deletion is permanent."]


@example({"days": 7, "repositories": [_TRASHED], "next": "YWxpY2UvcHJvamVjdA"})
class TrashPage(TrashSettings):
    """The deleted repositories that the caller may undelete, sorted by id."""

    repositories: list[Trashed]
    next: str | None


@example({"name": "alicia", "changed": True, "repositories": 3, "finished": True, "issuers": []})
class OwnerRenamed(TypedDict):
    """The progress of a rename.
    The new name has all rights of the old one, even before the rename is finished."""

    name: str
    changed: Annotated[bool, "Whether this request changed anything."]
    repositories: Annotated[int, "How many repositories this request moved."]
    finished: Annotated[bool, "If false, repeat the request."]
    issuers: Annotated[
        list[str], "The issuers in node.toml that map to the old name. They follow the rename."
    ]


@example({"kind": "user", "former": "alice", "name": "alicia"})
class UnfinishedRename(TypedDict):
    """A former name that repositories or records still use."""

    kind: Annotated[str, "user or group."]
    former: str
    name: str


@example({"renames": [{"kind": "user", "former": "alice", "name": "alicia"}], "next": "YWxpY2U"})
class RenamePage(TypedDict):
    """A page of unfinished renames. It may be empty although more follow."""

    renames: list[UnfinishedRename]
    next: str | None
