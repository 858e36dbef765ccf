"""The cluster level that each feature needs. ``docs/run/upgrading.md`` links here, and lists those
of the highest level.

A feature is listed if a node of an earlier release would misread it or lose it. ``levels.py``
describes how a level is reached.
"""

from enum import Enum


class Feature(Enum):
    """Each member has the lowest level that allows it, and its description for the manual."""

    MORE_REFS = 2, "refs other than branches, tags and notes"
    MORE_NAMES = 2, "repository names that begin with `.` or `_`"
    REPOSITORY_LIST = 2, "renaming, the trash, placement, regions, outposts and bundles"
    NODE_CHANGES = 2, "adding and removing nodes"
    QUOTAS = 2, "quotas"
    JOB_TOKENS = 2, "lifetimes in minutes, and credentials that are limited to refs"
    HOOK_FORMATS = 2, "webhook formats"
    STORED_OBJECTS = 2, "protecting objects written through the API from garbage collection"
    RELAYED_EPOCHS = 2, "better detection of rolled-back disks"

    SHA256 = 3, "SHA-256 repositories"
    METADATA = 3, "statuses and releases"
    BROWSER_LOGIN = 3, "company login in the browser"
    GITHUB_SETTINGS = 3, "topics, teams, key titles and webhook options"
    WILDCARDS = 3, "ref patterns such as `*-stable`"
    LFS_SETTINGS = 3, "large files in archives, and accepting the loss of large files"
    INCOMPLETE_REPOSITORIES = 3, "imports and restores above `pack_bytes_max`"
    GC_IN_PIECES = 3, "garbage collection in pieces"
    LIST_ON_DISK = 3, "a long list of repositories on disk"
    LARGER_INLINE_PACKS = 3, "larger packs in the prepare message"
    DELEGATED_PUSHES = 3, "delegating pushes to a busy coordinator"
    ACCESS_VERSIONS = 3, "reusing the name of a token that pushed to an outpost"
    LONG_SURVEYS = 3, "faster rejoining"
    CLUSTER_IDS = 3, "checking cluster IDs"

    RELEASE_TREES = 4, "releases that cost only what changes"
    IMPORTED_RELEASES = 4, "the dates, authors and origins of imported releases"
    PUSH_QUERIES = 4, "recognizing more repeated pushes"
    LOCK_QUERIES = 4, "finding an account's locks on all nodes"
    LAST_USE = 4, "the last use of tokens and keys on all nodes"
    RECORDS_ON_DISK = 4, "names and rights on disk at any size"
    FURTHER_LINKS = 4, "several company logins of an account at one issuer"
    SHARED_TIME = 4, "taking the time from a peer"
    OWNED_HOOKS = 4, "webhooks that belong to repositories and owners, or are limited to refs"
    OWNER_RULES = 4, "protection rules for all repositories of an owner"
    REQUIRED_STATUSES = 4, "protection rules that require statuses"
    PARTS = 4, "more than 100 tokens, or 48 KiB of members or grants"
    LONG_DESCRIPTIONS = 4, "descriptions over 160 characters"
    INTERNAL_REPOSITORIES = 4, "internal repositories"
    OWNER_RENAMES = 4, "renaming accounts and groups"
    WRITERS_CREATE = 4, "letting a group's writers create repositories"

    KEEPALIVES = 5, "waiting for voters that are slow but working"
    PARALLEL_WRITES = 5, "one sync in a row for a push"
    LARGE_DELEGATIONS = 5, "delegating large pushes"
    STATUS_REPORTERS = 5, "naming whose statuses count"

    REPORTED_RIGHTS = 6, "counting a status by the rights with which it was reported"
    KEPT_ORPHANS = 6, "the assurance that no node collects large files without a pointer"
    SHARED_AUTH_TIME = 6, "remembering on all nodes that an issuer sends `auth_time`"
    UNFINISHED_RUNS = 6, "recording an unfinished restore or import in the repository's settings"
    TAKEOVERS = 6, "holding a restored cluster back until it takes over"
    BACKUP_STORES = 6, "backups in a bucket, and encrypted backups"
    BACKUP_SCHEDULES = 6, "backup schedules that the cluster stores and runs"
    PUSH_MIRRORS = 6, "push mirrors"

    BUCKET_ACCESS = 7, "a role, a private CA or a virtual host in a backup schedule"
    MIRROR_USERS = 7, "a user name in the URL of a push mirror"
    DEFERRED_HISTORY = 7, "voting on a moved repository while its old history is still being copied"
    RESTORED_ACCESS = 7, "giving a restored backup schedule the credentials of the restore"
    EARLIER_ORIGINS = 7, "continuing the backups of a cluster that is several restores back"
    UNUSED_EVENTS = 7, "listing a webhook's events that never occur here"
    RECORD_ARCHIVES = 7, "moving old access records out of the packs"
    TOKEN_REMOVAL = 7, "removing job tokens a week after they have expired"
    COMPRESSED_BACKFILL = 7, "compressing old history while a node still downloads it"

    LONG_NAMES = 8, "repository names of up to 100 characters"
    FILE_QUERIES = 8, "telling all nodes about damaged large files"
    RESTORE_RUNS = 8, "recording what a restore has written, and whether it has finished"
    SMALL_FILES = 8, "faster uploads of many small files to Git LFS"
    HASHED_ENVELOPES = 8, "faster signatures of large messages"
    PULL_REQUESTS = 8, "pull requests, and protection rules that require them"
    LOST_ARCHIVES = 8, "saving what is left of a lost archive, and accepting its loss"

    KEPT_COMMITS = 9, "pull requests that keep their commits"
    RESTORED_REVOCATIONS = 9, "revoking the credentials that a restore has yet to bring back"
    IMPORTED_SETTINGS = 9, "remembering which settings and rules an import has written"
    OUTPOST_PUSHERS = 9, "recording every pusher when an outpost sends several pushes as one"
    MERGED_TITLES = 9, "keeping the title with which a pull request was merged"
    ISSUED_CREDENTIALS = 9, "stopping the credentials that a departed admin has issued to accounts"
    SCHEDULE_MAKERS = 9, "recording who has chosen the bucket of a backup schedule"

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
