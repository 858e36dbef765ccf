"""Renders the descriptions and comments of pull requests.

A text outlasts its request's commits, so its HTML depends on none. Relative links lead into the
default branch, and are not checked.
"""

import re
from importlib import import_module

from node.service.workers.budget import Budget
from node.service.workers.html.comments_job import CommentsJob, CommentsResult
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
                html = sanitized(markdown.comment_to_html(text), targets)
                html = marked_html(html, job.autolinks)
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
