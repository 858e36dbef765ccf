"""Decodes requests for settings, and refuses the settings of features that gitquorum lacks.

Clients such as Terraform send every setting, including those that the user has not mentioned. Each such setting therefore has
one accepted value, which describes what gitquorum does: a missing feature is off, and no merge method is forbidden. Responses
report that value, and any other value is refused.
"""

from collections.abc import Collection, Mapping
from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from api.github.request import ApiRequest
from api.problems import Problem, problem, shortened
from node.workers.objects.calls import Body

REPOSITORY: Mapping[str, object] = {
    **dict.fromkeys(("has_issues", "has_projects", "has_wiki", "has_discussions", "has_downloads", "is_template"), False),
    **dict.fromkeys(("allow_merge_commit", "allow_squash_merge", "allow_rebase_merge", "allow_forking"), True),
    **dict.fromkeys(
        ("allow_auto_merge", "allow_update_branch", "delete_branch_on_merge", "web_commit_signoff_required"), False
    ),
    "merge_commit_title": "MERGE_MESSAGE",
    "merge_commit_message": "PR_TITLE",
    "squash_merge_commit_title": "COMMIT_OR_PR_TITLE",
    "squash_merge_commit_message": "COMMIT_MESSAGES",
}
"""The values that every repository reports. The four texts are GitHub's defaults, and apply only to pull requests."""

BODY_BYTES_MAX = 64 * 1024

_EMPTY: tuple[object, ...] = (None, "", [], {})
_NAMES_MAX = 8


class Settings(Struct):
    """The settings of a repository that can be changed."""

    name: str | None = None
    description: Annotated[str, Meta(max_length=160)] | UnsetType | None = UNSET
    private: bool | None = None
    visibility: Literal["public", "private", ""] | None = None
    default_branch: str | None = None
    archived: bool | None = None


def repository_settings(req: ApiRequest) -> Settings:
    """Terraform repeats ``auto_init`` in every update, although the field only concerns the creation."""
    return decode(req, Settings, REPOSITORY, ignored=["auto_init"])


def check_creation(req: ApiRequest) -> None:
    """Refuses Terraform's request to create a repository if an update with the same settings would be refused.

    Terraform sends such an update right after the creation. If the update fails, the next run deletes the repository. Other
    clients are not checked, because gh asks for issues and a wiki by default. The response tells them that both are off.
    """
    if req.from_terraform:
        asked = repository_settings(req)
        if asked.description or asked.visibility == "public":
            require_access_control(req)


def require_access_control(req: ApiRequest) -> None:
    if req.service.access.open:
        raise invalid('This setting needs access control, which this cluster does not use: set access = "tokens".')


def decode(req: ApiRequest, shape: type[Body], fixed: Mapping[str, object], ignored: Collection[str] = ()) -> Body:
    """Decodes the fields of ``shape``. Any other field must be empty, have its value in ``fixed``, or be in ``ignored``."""
    known = {field.encode_name for field in msgspec.structs.fields(shape)}  # type: ignore[arg-type]
    check({name: value for name, value in fields(req).items() if name not in (*known, *ignored)}, fixed)
    return req.decode_body(shape)


def fields(req: ApiRequest) -> dict[str, Any]:
    """Decodes the whole body. The size is limited, because decoding blocks the event loop."""
    if len(req.body) > BODY_BYTES_MAX:
        raise problem("body-too-large", f"A request for settings may have at most {BODY_BYTES_MAX} bytes.")
    return req.decode_body(dict[str, Any])


def check(given: Mapping[str, object], fixed: Mapping[str, object]) -> None:
    """Raises ``Problem`` unless each field is empty or has its value in ``fixed``. The message never quotes a given value."""
    if names := [name for name, value in given.items() if value not in _EMPTY and value != fixed.get(name)][:_NAMES_MAX]:
        advice = (
            f"set {name} to {_spelled(fixed[name])}" if name in fixed else f"omit {shortened(name, 40)}" for name in names
        )
        raise invalid(f"gitquorum does not support the requested settings, and has changed nothing: {', '.join(advice)}.")


def invalid(message: str) -> Problem:
    return problem("invalid-request", message)


def _spelled(value: object) -> str:
    return msgspec.json.encode(value).decode()
