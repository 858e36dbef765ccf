"""Decodes requests that change settings, and refuses settings for unsupported features.

Clients such as Terraform send every setting, even if the user has not configured it. Each
unsupported setting therefore has one accepted value, which describes what gitquorum does: a missing
feature is off. Responses report that value, and any other value is refused.
"""

from collections.abc import Collection, Mapping
from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from api.github.request import ApiRequest, from_terraform
from api.github.settings.merging import MergeFields
from api.problems import Problem, problem, shortened
from node.protocol.model.ids import RepoId
from node.records.access.visibility import Visibility

REPOSITORY: Mapping[str, object] = {
    **dict.fromkeys(
        (
            "has_issues",
            "has_projects",
            "has_wiki",
            "has_discussions",
            "has_downloads",
            "is_template",
        ),
        False,
    ),
    "allow_forking": True,
    "allow_update_branch": False,
    "web_commit_signoff_required": False,
    "merge_commit_title": "MERGE_MESSAGE",
    "merge_commit_message": "PR_TITLE",
    "squash_merge_commit_title": "COMMIT_OR_PR_TITLE",
    "squash_merge_commit_message": "COMMIT_MESSAGES",
}
"""The settings that are the same for every repository.
The strings are GitHub's defaults, and apply only to pull requests."""

BODY_BYTES_MAX = 64 * 1024


class Settings(MergeFields):
    name: str | None = None
    description: Annotated[str, Meta(max_length=350)] | UnsetType | None = UNSET
    private: bool | None = None
    visibility: Visibility | Literal[""] | None = None
    default_branch: str | None = None
    archived: bool | None = None
    allow_auto_merge: bool | None = None
    security_and_analysis: dict[str, object] | None = None


def repository_settings(req: ApiRequest) -> Settings:
    """Decodes and checks a repository's settings.
    Ignores two fields from Terraform, which sets them in other requests."""
    asked = decode(
        req,
        Settings,
        REPOSITORY,
        ignored=["auto_init", "topics"] if from_terraform(req.request.headers) else [],
    )
    features = asked.security_and_analysis or {}
    check(
        {
            "security_and_analysis": [
                name for name in features if features[name] != {"status": "disabled"}
            ]
        },
        {},
    )
    _check_auto_merge(req, asked.allow_auto_merge)
    if (
        asked.description
        or asked.archived
        or asked.differs_from_defaults
        or asked.visibility in ("public", "internal")
        or asked.private is False
    ):
        require_access_control(req)
    return asked


def allows_auto_merge(req: ApiRequest, repository: RepoId) -> bool:
    """Automatic merges cannot be turned off, because they need no right that a merge does not need.
    Terraform sends false by default, and would plan a change unless it read its own value."""
    if from_terraform(req.request.headers):
        return req.access_state.repository(repository).terraform_auto_merge
    return True


def _check_auto_merge(req: ApiRequest, wanted: bool | None) -> None:
    if not from_terraform(req.request.headers):
        check({"allow_auto_merge": wanted}, {"allow_auto_merge": True})
    elif wanted:
        require_access_control(req)


def require_access_control(req: ApiRequest) -> None:
    if req.service.access.open:
        raise invalid(
            "This setting needs access control, which this cluster does not use: "
            'set access = "tokens".'
        )


def decode[Body](
    req: ApiRequest, shape: type[Body], fixed: Mapping[str, object], ignored: Collection[str] = ()
) -> Body:
    """Decodes the fields of ``shape``.
    Any other field must be empty, match its value in ``fixed``, or be in ``ignored``."""
    known = {*ignored, *shape.__struct_fields__}  # type: ignore[attr-defined]
    check({name: value for name, value in fields(req).items() if name not in known}, fixed)
    return req.decode_body(shape)


def fields(req: ApiRequest) -> dict[str, Any]:
    """Decodes the whole body. The size is limited, because decoding blocks the event loop."""
    if len(req.body) > BODY_BYTES_MAX:
        raise problem(
            "body-too-large", f"A request for settings may have at most {BODY_BYTES_MAX} bytes."
        )
    return req.decode_body(dict[str, Any])


def check(given: Mapping[str, object], fixed: Mapping[str, object]) -> None:
    """Raises ``Problem`` if a non-empty field differs from its value in ``fixed``.
    The error never echoes a client's value."""
    names = [
        name for name, value in given.items() if value not in (None, "", [], {}, fixed.get(name))
    ][:8]
    if names:
        allowed = {
            name: f"set {name} to {msgspec.json.encode(value).decode()}"
            for name, value in fixed.items()
        }
        advice = ", ".join(allowed.get(name, f"omit {shortened(name, 40)}") for name in names)
        raise invalid(
            f"gitquorum does not support the requested settings, and has changed nothing: {advice}."
        )


def invalid(message: str) -> Problem:
    return problem("invalid-request", message)
