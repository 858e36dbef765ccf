"""The forms for push mirrors on a repository's settings page."""

from collections.abc import Sequence
from dataclasses import dataclass

from api.web import forms
from api.web.admin.hooks import shown_hook
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.common.ports.mirrors import Cause
from node.common.tasks import offloaded
from node.records.access.protection.protect import full_pattern
from node.records.access.protection.ref_patterns import unmatched
from node.service.hooks.mirror_states import MirrorState

_TOKEN_CAUSES = (Cause.TOKEN_REFUSED, Cause.TOKEN_UNREADABLE, Cause.TARGET_ABSENT)
"""A host hides a private repository from a token that lacks access, so an absent target counts."""


@dataclass(frozen=True, slots=True)
class MirrorRow:
    mirror: MirrorState
    shared_by: Sequence[str]
    """Its repositories and patterns. It is empty if the mirror has only this repository."""
    unmatched: Sequence[str]
    """The patterns that match none of this repository's refs."""
    can_resume: bool
    may_need_token: bool


async def rows(req: PageRequest, states: Sequence[MirrorState]) -> list[MirrorRow]:
    refs = req.register.refs
    own = forms.record_of(req)

    def row(mirror: MirrorState) -> MirrorRow:
        codes = {each.code for each in mirror.problems}
        covered = (*mirror.hook.repos, *mirror.hook.trashed)
        return MirrorRow(
            mirror=mirror,
            shared_by=() if covered == (own,) else covered,
            unmatched=unmatched(mirror.hook.refs, refs),
            can_resume=Cause.PAUSED.value in codes,
            may_need_token=any(each.value in codes for each in _TOKEN_CAUSES),
        )

    return await offloaded(refs, lambda: [row(each) for each in states])


async def _add(req: PageRequest, fields: Fields) -> None:
    """A mirror sends code elsewhere, so the viewer's own token is needed again."""
    forms.check_token(req, fields)
    refs = [full_pattern(each) for each in fields.get("refs", "").split()]
    _, outcome = await req.service.mirrors.add(
        req.by,
        fields.get("name", "").strip(),
        fields.get("url", "").strip(),
        [forms.record_of(req)],
        fields.get("target_token", "").strip(),
        refs,
    )
    forms.check(req, outcome, then="Reload the page to see whether the mirror exists.")


async def _set_token(req: PageRequest, fields: Fields) -> None:
    token = fields.get("target_token", "").strip()
    name = await _name_in(req, fields)
    forms.check(req, await req.service.mirrors.set_token(req.by, name, token))


async def _overwrite(req: PageRequest, fields: Fields) -> None:
    """The form has the conflicts that the viewer saw, so a later commit at the target is safe."""
    name = await _name_in(req, fields)
    seen = fields.get("conflicts", "").split()
    state = await req.service.mirrors.state(req.by, name)
    conflicts = [
        each for problem in state.problems for each in problem.conflicts if each.id in seen
    ]
    if not conflicts:
        raise NotDone("Not done: these conflicts have changed or ended.")
    refs = ", ".join(each.ref for each in conflicts)
    message = (
        f"The target then gets this repository's values of {refs}. Others' commits may be lost."
    )
    forms.confirm(req, fields, f"Overwrite refs at the target of {name}", message, opens=True)
    ids = [each.id for each in conflicts]
    forms.check(req, await req.service.mirrors.overwrite(req.by, name, ids))


async def _retry(req: PageRequest, fields: Fields) -> None:
    forms.check(req, await req.service.mirrors.retry(req.by, await _name_in(req, fields)))


async def _resume(req: PageRequest, fields: Fields) -> None:
    name = await _name_in(req, fields)
    message = (
        "The target may have pushes that this cluster has lost. They are not overwritten, "
        "but branches that were deleted there return."
    )
    forms.confirm(req, fields, f"Resume the push mirror {name}", message, opens=True)
    forms.check(req, await req.service.mirrors.resume(req.by, name))


async def _remove(req: PageRequest, fields: Fields) -> None:
    name = await _name_in(req, fields)
    message = (
        "The mirror is removed from all its repositories that you administer. "
        "The copies on the other host stay."
    )
    forms.confirm(req, fields, f"Remove the push mirror {name}", message)
    forms.check(req, await req.service.mirrors.remove(req.by, name))


async def _name_in(req: PageRequest, fields: Fields) -> str:
    return await shown_hook(req, fields, "push mirror")


CHANGES: dict[str, forms.Change] = {
    "mirror": _add,
    "mirror-token": _set_token,
    "mirror-overwrite": _overwrite,
    "mirror-retry": _retry,
    "mirror-resume": _resume,
    "mirror-remove": _remove,
}
