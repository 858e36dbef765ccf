"""Archives of old access records of which no node has an intact copy."""

from typing import Annotated, NotRequired, TypedDict


class LostArchive(TypedDict):
    sha256: str
    first_version: int
    last_version: int
    records: Annotated[int, "How many versions of records the archive had."]
    records_lost: Annotated[int, "How many of them cannot be recovered."]
    former: NotRequired[
        Annotated[bool, "Whether it is history from before a restore. The numbers are then 0."]
    ]


class LostArchives(TypedDict):
    archives: list[LostArchive]
