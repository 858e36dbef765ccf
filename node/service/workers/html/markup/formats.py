"""Chooses a document's converter by its file name, and runs it within the time limit."""

from functools import partial
from importlib import import_module
from pathlib import PurePosixPath

from markupsafe import Markup

from node.service.workers.git import Git, Unreadable
from node.service.workers.html.formatting import links_of
from node.service.workers.html.highlighting import OutOfTime, in_time
from node.service.workers.html.job import PageJob
from node.service.workers.html.markup import external
from node.service.workers.html.markup.sanitize import linkified, sanitized
from node.service.workers.html.markup.targets import Targets, UncheckedTargets
from node.service.workers.readme import MARKDOWN, RST


def is_rendered(path: str) -> bool:
    return path.lower().endswith(MARKDOWN + RST) or external.command_for(path) is not None


def rendered(git: Git, job: PageJob, path: str, text: str) -> Markup | None:
    """Returns the HTML, or ``None`` if the converter fails or takes too long.
    Converters are imported on first use."""
    command = external.command_for(path)
    if command:
        to_html = partial(external.to_html, command, timeout_s=git.budget.work_left_s)
    else:
        to_html = import_module(
            f"{__package__}.{'rst' if path.lower().endswith(RST) else 'markdown'}"
        ).to_html
    place = links_of(job), str(PurePosixPath(path).parent)
    targets = Targets(git, job.oid, *place) if job.oid else UncheckedTargets(*place)
    try:
        with in_time(git.budget.work_left_s):
            return sanitized(to_html(text.replace("\r\n", "\n")), targets)
    except Unreadable:
        raise
    except OutOfTime, Exception:
        # Docutils and HTMLParser raise many exception types on malformed input.
        return None


def plain(text: str) -> Markup:
    return Markup('<pre class="plain">{}</pre>').format(
        linkified(text.replace("\r\n", "\n").replace("\f", ""))
    )
