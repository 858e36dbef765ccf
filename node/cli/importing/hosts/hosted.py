"""A repository as the GitHub, Gitea or GitLab API describes it.
A field that a host or its version lacks has its default."""

from typing import Any

from msgspec import Struct

from node.records.catalog.wiki_edits import WIKI_SUFFIX


class Permissions(Struct, frozen=True):
    push: bool | None = None


class HostedRepository(Struct, frozen=True):
    full_name: str = ""
    id: int | None = None
    description: str | None = None
    archived: bool | None = False
    private: bool | None = None
    visibility: str | None = None
    topics: tuple[str, ...] | None = None
    permissions: Permissions | None = None
    has_wiki: bool | None = None
    has_issues: bool | None = None
    has_pull_requests: bool | None = None
    mirror: bool | None = None
    default_branch: str | None = None

    # GitHub
    disabled: bool | None = None
    mirror_url: str | None = None
    is_template: bool | None = None

    # Gitea
    has_code: bool | None = None
    has_releases: bool | None = None
    release_counter: int | None = None
    empty: bool | None = None
    template: bool | None = None
    original_url: str | None = None
    """The source of a migration."""
    external_wiki: dict[str, Any] | None = None
    external_tracker: dict[str, Any] | None = None

    # GitLab. The access level ``private`` means that only members have access.
    path_with_namespace: str = ""
    tag_list: tuple[str, ...] | None = None
    empty_repo: bool | None = None
    import_status: str | None = None
    marked_for_deletion_on: str | None = None
    marked_for_deletion_at: str | None = None
    wiki_enabled: bool | None = None
    public_jobs: bool | None = None
    repository_access_level: str | None = None
    wiki_access_level: str | None = None
    releases_access_level: str | None = None
    issues_access_level: str | None = None
    merge_requests_access_level: str | None = None
    builds_access_level: str | None = None
    package_registry_access_level: str | None = None

    def __post_init__(self) -> None:
        if "/" not in self.path:
            raise ValueError("a repository name in the listing lacks its owner prefix")

    @property
    def path(self) -> str:
        return self.path_with_namespace or self.full_name

    @property
    def may_be_public(self) -> bool:
        """Whether the repository is listed as public.
        The owner's or the server's settings may still require a sign-in."""
        return not self.private and self.visibility in (None, "public")

    @property
    def is_internal(self) -> bool:
        """Whether every account may read the code.
        GitLab can restrict the code of an internal project to its members."""
        return self.visibility == "internal" and self.repository_access_level != "private"

    @property
    def is_code_off(self) -> bool:
        return self.has_code is False or self.repository_access_level == "disabled"

    @property
    def is_empty(self) -> bool | None:
        """``None`` if the host does not tell."""
        return self.empty_repo if self.empty is None else self.empty

    @property
    def is_mirror(self) -> bool:
        return bool(self.mirror or self.mirror_url)

    @property
    def is_being_deleted(self) -> bool:
        return bool(self.marked_for_deletion_on or self.marked_for_deletion_at)

    @property
    def is_wiki_unknown(self) -> bool:
        """GitLab shows guests only a few fields of a project."""
        return (
            bool(self.path_with_namespace)
            and self.wiki_enabled is None
            and self.wiki_access_level is None
        )

    @property
    def wiki(self) -> HostedRepository | None:
        """The wiki as a repository, if it is switched on. It may have no page yet."""
        is_on = (
            self.has_wiki or self.wiki_enabled or self.wiki_access_level in ("enabled", "private")
        )
        if self.external_wiki or not (is_on or self.is_wiki_unknown):
            return None
        return HostedRepository(
            self.path + WIKI_SUFFIX,
            description=f"The wiki of {self.path.rpartition('/')[2]}",
            archived=self.archived,
            private=self.private,
            visibility="private" if self.wiki_access_level == "private" else self.visibility,
        )
