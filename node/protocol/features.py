"""The features that need the highest cluster level.
A feature leaves this list once the lowest level allows it.

A feature is listed if a node of an earlier release would misread it or lose it. ``levels.py``
describes how a level is reached.
"""

from enum import Enum


class Feature(Enum):
    """Each member has the lowest level that allows it, and a description."""

    KEPT_COMMITS = 9, "pull requests that keep their commits"
    RESTORED_REVOCATIONS = 9, "revoking the credentials that a restore has yet to bring back"
    IMPORTED_SETTINGS = 9, "remembering which settings and rules an import has written"
    OUTPOST_PUSHERS = 9, "recording every pusher when an outpost sends several pushes as one"
    MERGED_TITLES = 9, "keeping the title with which a pull request was merged"
    ISSUED_CREDENTIALS = 9, "stopping the credentials that a departed admin has issued to accounts"
    SCHEDULE_MAKERS = 9, "recording who has chosen the bucket of a backup schedule"
    FILE_COMMENTS = 9, "comments about a whole file of a pull request"
    AUTOMATIC_MERGES = 9, "automatic merges, and the merge queue"
    CODE_OWNERS = 9, "rules that require the approval of code owners"
    GROUP_REVIEWS = 9, "asking a group for a review"
    MAIL = 9, "mail, the addresses of accounts, and muted pull requests"
    ATTENTION = 9, "lists of all that waits for a person, and marking a pull request as done"
    AUTOLINKS = 9, "patterns that become links"

    def __init__(self, level: int, description: str) -> None:
        self.level = level
        self.description = description

    def allowed_at(self, level: int) -> bool:
        return level >= self.level

    def refusal(self, what: str, level: int) -> str:
        """Returns the message that refuses ``what`` at this level, or an empty string if the level
        allows the feature."""
        problem = f"{what} needs cluster level {self.level}, and this cluster is at level {level}"
        return (
            ""
            if self.allowed_at(level)
            else f"{problem}: a cluster admin can run 'gitquorum upgrade finalize'"
        )
