"""Renders the descriptions and comments of pull requests.

A text outlasts its request's commits, so its HTML depends on none. Relative links lead into the
default branch, and are not checked.

The parts around a suggestion are sanitized separately, so that no element of the text can enclose
or hide it.
"""

import re
from collections.abc import Sequence
from importlib import import_module

from markupsafe import Markup

from node.service.workers.budget import Budget
from node.service.workers.html.comments_job import CommentsJob, CommentsResult, suggestion_html
from node.service.workers.html.highlighting import OutOfTime, in_time
from node.service.workers.html.markup.formats import plain
from node.service.workers.html.markup.sanitize import sanitized
from node.service.workers.html.markup.targets import UncheckedTargets
from node.service.workers.html.references import marked_html
from node.service.workers.jobs import RESULT_BYTES_MAX
from node.service.workers.links import ID_PREFIX, Links

TEXT_S = 1.0
"""The time limit for one text. A slower one is shown as plain text."""

_ID = re.compile(f'(<[a-z][^<>]*? id="{ID_PREFIX})')
_LINK = re.compile(f'(<a(?: [^<>]*?)? href="#{ID_PREFIX})')
_SUGGESTION = Markup("<!--suggestion-->")


def run(job: CommentsJob, budget: Budget) -> CommentsResult:
    """Renders the shortest texts first. The node caches each text, and so not the result."""
    markdown = import_module("node.service.workers.html.markup.markdown")
    targets = UncheckedTargets(Links(job.repository, root=job.root))
    made = {}
    left_bytes = RESULT_BYTES_MAX
    for identifier, text in sorted(job.texts, key=lambda each: len(each[1])):
        if budget.work_left_s < 2 * TEXT_S:
            break
        try:
            with in_time(TEXT_S):
                parts, suggestions = markdown.comment_to_html(text)
                html = _SUGGESTION.join(sanitized(part, targets) for part in parts)
                html = _with_suggestions(marked_html(html, job.autolinks), suggestions)
        except OutOfTime, Exception:
            # HTMLParser raises many exception types on malformed input.
            html = plain(text)
        left_bytes -= len(html)
        if left_bytes < 0:
            break
        # Several texts on one page may have the same heading.
        own = rf"\g<1>{identifier}-"
        made[identifier] = _LINK.sub(own, _ID.sub(own, str(html)))
    return CommentsResult(texts=made, cache_s=0)


def _with_suggestions(html: Markup, suggestions: Sequence[str]) -> Markup:
    first, *others = html.split(_SUGGESTION)
    pairs = zip(suggestions, others, strict=True)
    return first + Markup().join(suggestion_html(text) + after for text, after in pairs)
