"""Archives of old access records of which no node has an intact copy."""

from typing import Annotated, TypedDict


class LostArchive(TypedDict):
    sha256: str
    first_version: int
    last_version: int
    records: Annotated[int, "How many versions of records the archive had."]
    records_lost: Annotated[int, "How many of them cannot be recovered."]


class LostArchives(TypedDict):
    archives: list[LostArchive]
