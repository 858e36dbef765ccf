"""The features that need the highest cluster level.
A feature leaves this list once the lowest level allows it.

A feature is listed if a node of an earlier release would misread it or lose it. ``levels.py``
describes how a level is reached.
"""

from enum import Enum


class Feature(Enum):
    """Each member has the lowest level that allows it, and a description."""

    MADE_WITH = 10, "recording the credential with which a hook or a backup schedule was made"
    FORMER_HISTORY = 10, "saving history in backups, and restoring it"
    OWNER_USAGE = 10, "counting only the changed repositories toward an owner's quota"
    CHANGE_TIMES = 10, "asking when given repositories have last changed"
    REMOVED_ASSETS = 10, "keeping the removed assets of a draft release private"
    TXN_CHECKSUMS = 10, "recognizing a mistyped transaction ID"
    SIGN_OUTS = 10, "signing out on every node"
    MERGE_SETTINGS = 10, "merge methods, deleting merged branches, and addresses for commits"
    READINGS = 10, "remembering which diff a reviewer was shown"
    VIEWED_FILES = 10, "marking the files of a pull request as viewed"
    CANDIDATE_NAMES = 10, "naming a candidate of the merge queue after its parent"
    LAST_WISH = 10, "keeping the method and the message of an automatic merge that has ended"
    INCREMENTAL_BACKUPS = 10, "backups that read and write only what has changed"
    WAITING_REASONS = 10, "listing declined reviews, group mentions and idle pull requests"
    OWNER_PULLS = 10, "searching the pull requests of an owner"
    CODE_SEARCH = 10, "the index and the queries for searching all repositories"
    FORMER_REPLICAS = 10, "remembering that repositories may still lack some of their voters"
    SHARED_REQUESTS = 10, "moving and copying many small repositories with one request"
    IMPORTED_PEOPLE = 10, "importing people and teams from another host"
    PROPOSALS = 10, "proposing changes without a branch"
    OWNER_GRANTS = 10, "roles in all repositories of an owner, and the right to create them"
    IMPORTED_PULLS = 10, "importing pull requests"
    FIRST_ROUND = 10, "creating a repository without claiming a round"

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
