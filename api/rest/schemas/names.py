"""Schemas for renaming repositories and for the trash."""

from datetime import datetime

from pydantic import BaseModel, Field

from api.rest.schemas.access import SettingChange
from api.rest.schemas.common import TIME, TXN, example, notes_field

_TRASHED = {
    "id": "alice/project",
    "repo_id": "alice/project",
    "deleted_by": "alice/laptop",
    "deleted_at": TIME,
    "expires_at": TIME,
}


class Named(BaseModel):
    """A repository was renamed, undeleted or erased."""

    model_config = example({"repo_id": "acme/shop", "id": "alice/project", "changed": True, "transaction_id": TXN})
    repo_id: str = Field(description="Its name.")
    id: str = Field(description="Its permanent id.")
    changed: bool
    transaction_id: str
    notes: list[str] = notes_field()
    changes: list[SettingChange] = Field(default=[], description="What a new owner has changed in the rights.")


class Trashed(BaseModel):
    """A deleted repository that can be undeleted."""

    model_config = example(_TRASHED)
    id: str
    repo_id: str = Field(description="Its last name. Several repositories may have had it.")
    deleted_by: str
    deleted_at: datetime
    expires_at: datetime


class TrashSettings(BaseModel):
    """How long deleted repositories are kept."""

    model_config = example({"days": 7})
    days: int = Field(description="The number of days. If it is 0, deletion is permanent.")


class TrashPage(TrashSettings):
    """The deleted repositories that the caller may undelete, sorted by id."""

    model_config = example({"days": 7, "repositories": [_TRASHED], "next": "YWxpY2UvcHJvamVjdA"})
    repositories: list[Trashed]
    next: str | None
