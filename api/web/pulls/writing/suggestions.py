"""Shows the suggestions of comments as diffs, begins new ones, and applies them."""

import re
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from markupsafe import Markup

from api.shared.jobs import run_job
from api.shared.revisions import Rev
from api.web.page_request import PageRequest, invalid_form
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import number_of
from node.common.ports.errors import Busy, EditRefused
from node.records.pulls.records import BODY_LENGTH_MAX
from node.records.pulls.suggestions import Choice, Lines, Suggestion, digest_of
from node.service.workers.html.comments_job import split_at_suggestions
from node.service.workers.pulls.jobs import PullJob, ShownSuggestion

BUTTON = "apply"
"""Its value names one suggestion, or is ``SELECTED``."""
SELECTED = "selected"
CHECKBOX = "apply-"
"""The name of a suggestion follows this."""
DIFFS_MAX = 300
"""How many of a page's suggestions get a diff."""

_NAME = re.compile(r"([0-9]{1,16})-([0-9a-f]{1,64})")


class Part(NamedTuple):
    """A part of a comment: some prose, or one suggestion."""

    html: Markup
    suggestion: str = ""
    """Its name in a form."""
    rows: Markup = Markup()
    """Its diff. Without one, ``html`` shows it as code."""
    obstacle: str = ""
    is_removal: bool = False


async def parts_of(
    req: PageRequest, html: Mapping[int, Markup], lines: Mapping[int, Lines]
) -> dict[int, list[Part]]:
    """Splits rendered comments. ``lines`` has those in which a block is a suggestion."""
    split = {each: split_at_suggestions(html[each]) for each in lines}
    wanted = {
        Suggestion(lines[identifier], text): ShownSuggestion()
        for identifier, parts in split.items()
        for _, text in parts
        if text is not None
    }
    if asked := tuple(wanted)[-DIFFS_MAX:]:
        job_of = partial(PullJob, operation="suggestions", base="", suggestions=asked)
        with suppress(Busy):
            result = await run_job(req, job_of, Rev("HEAD", ""), "")
            wanted |= zip(asked, result.suggestions, strict=False)

    def part(identifier: int, piece: Markup, text: str | None) -> Part:
        if text is None:
            return Part(piece)
        shown = wanted[Suggestion(lines[identifier], text)]
        name = f"{identifier}-{digest_of(text)}"
        return Part(piece, name, Markup(shown.rows), shown.obstacle, not text)

    return {
        identifier: [
            part(identifier, piece, text)
            for piece, text in split.get(identifier, [(whole, None)])
            if piece.strip()
        ]
        for identifier, whole in html.items()
    }


async def block_for(req: PageRequest, lines: Lines | None) -> str:
    """Returns a suggestion that changes nothing yet. Raises ``EditRefused``."""
    if lines is None:
        raise EditRefused("a suggestion must be on lines that the branch has")
    job_of = partial(PullJob, operation="quote", base="", quoted=lines)
    result = await run_job(req, job_of, Rev(lines.commit, lines.commit), "")
    if result.refusal:
        raise EditRefused(result.refusal)
    if len(result.quoted) > BODY_LENGTH_MAX:
        raise EditRefused(f"a comment can have {BODY_LENGTH_MAX:,} characters: choose fewer lines")
    longest = max(map(len, re.findall("`+", result.quoted)), default=0)
    fence = "`" * max(3, longest + 1)
    return f"{fence}suggestion\n{result.quoted}{fence}\n"


async def apply(req: PageRequest, form: PullForm) -> None:
    names = [form.get(BUTTON)]
    if names == [SELECTED]:
        checked = (name for name, value in form.fields.items() if value)
        names = [name.removeprefix(CHECKBOX) for name in checked if name.startswith(CHECKBOX)]
    choices = list(map(_choice, names))
    service = req.service.pulls.suggestions
    await form.write(lambda caller: service.apply(caller, number_of(req), choices))


def _choice(name: str) -> Choice:
    found = _NAME.fullmatch(name)
    if found is None:
        raise invalid_form()
    return Choice(int(found[1]), found[2])
