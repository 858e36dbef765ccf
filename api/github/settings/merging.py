"""GitHub's fields for the merge methods, and for the deletion of merged branches.

An organization has the same fields as a repository. A repository shows the settings that apply to
it, including its owner's. Terraform sends every field even if the user has not configured it, and
would plan a change unless it read its own values. So it sees only the repository's.
"""

from msgspec import Struct

from api.github.request import ApiRequest, from_terraform
from node.protocol.model.ids import RepoId
from node.records.access.merge_methods import GITHUB_FIELDS, METHODS
from node.records.access.merge_settings import (
    MergeSettings,
    check_compatible,
    inherited_settings,
    merge_settings,
    settings_in,
)
from node.records.access.records import Record, RecordRefused
from node.service.github.values import Json


class MergeFields(Struct, kw_only=True):
    allow_merge_commit: bool | None = None
    allow_squash_merge: bool | None = None
    allow_rebase_merge: bool | None = None
    delete_branch_on_merge: bool | None = None

    def applied_to(self, present: MergeSettings) -> MergeSettings:
        """Raises ``RecordRefused`` if no method is left."""
        fields = fields_of(present) | self.given
        methods = tuple(each for each in METHODS if fields[GITHUB_FIELDS[each]])
        if not methods:
            raise RecordRefused(f"at least one of {', '.join(GITHUB_FIELDS.values())} must be true")
        return MergeSettings(methods, fields["delete_branch_on_merge"])

    def patch_for(self, record: Record | None) -> Json:
        return self.applied_to(settings_in(record)).patch()

    @property
    def differs_from_defaults(self) -> bool:
        return not self.given.items() <= fields_of(MergeSettings()).items()

    @property
    def given(self) -> dict[str, bool]:
        values = {name: getattr(self, name) for name in MergeFields.__struct_fields__}
        return {name: value for name, value in values.items() if value is not None}


def fields_of(settings: MergeSettings) -> dict[str, bool]:
    allowed = {field: method in settings.methods for method, field in GITHUB_FIELDS.items()}
    return allowed | {"delete_branch_on_merge": settings.deletes_branches}


def of_repository(req: ApiRequest, repository: RepoId) -> dict[str, bool]:
    access = req.service.access.state
    if from_terraform(req.request.headers):
        return fields_of(settings_in(access.repository(repository)))
    return fields_of(merge_settings(access, repository))


def changes_repository(req: ApiRequest, asked: MergeFields) -> bool:
    """Raises ``RecordRefused`` if the owner's settings would override the request."""
    present = settings_in(req.settings(req.register))
    wanted = asked.applied_to(present)
    owners = inherited_settings(req.access_state, req.register.repository)
    if not from_terraform(req.request.headers):
        _check_not_overridden(asked, owners)
    if wanted.methods != present.methods:
        check_compatible(wanted, owners)
    return wanted != present


def _check_not_overridden(asked: MergeFields, owners: MergeSettings) -> None:
    defaults = fields_of(MergeSettings())
    for name, value in fields_of(owners).items():
        if value != defaults[name] and asked.given.get(name, value) != value:
            raise RecordRefused(
                f"the repository's owner has set {name} for all of its repositories: "
                "ask an admin of the owner"
            )
