"""The template environment, and the formatting that all pages share: names, times, sizes and
numbers.

All template output is escaped and passed through ``visible``, so control and bidi characters cannot
disguise any text.
"""

import re
import shlex
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from markupsafe import Markup, escape

from node.common.manual import REFERENCE
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted, duration
from node.service.workers.charsets import INVISIBLE, revealed, visible
from node.service.workers.html.job import PageJob
from node.service.workers.html.line_breaks import LineBreaks
from node.service.workers.html.references import Autolinks, marked_message
from node.service.workers.links import Links, fits, manual_address
from node.service.workers.revisions import short_name

DAY_S = 86_400
RECENT_S = 7 * DAY_S
TIME_MAX_S = 253_402_300_799
"""The end of the year 9999. The limit is needed because a commit can contain any timestamp."""

TEMPLATES = Path(__file__).with_name("templates")

_RECENT = re.compile(rb"\x00(\d{1,12})\x00")


def environment(*folders: Path) -> Environment:
    """Creates an environment that loads templates from ``folders`` and from this package's template
    folder."""
    made = Environment(
        loader=FileSystemLoader((*folders, TEMPLATES)),
        extensions=[LineBreaks],
        autoescape=True,
        finalize=_printed,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    made.filters |= {
        "visible": visible,
        "with_manual_links": with_manual_links,
        "message": marked_message,
        "name": name,
        "subject": subject,
        "when": when,
        "size": decimal_size,
        "number": number,
        "counted": counted,
        "duration": duration,
        "numbered": numbered,
        "exact": exact,
        "shell": shlex.quote,
        "short_name": short_name,
        "exact_time": exact_time,
    }
    made.tests["addressable"] = fits
    return made


def _printed(value: object) -> object:
    return visible(value) if isinstance(value, str) and not isinstance(value, Markup) else value


def exact(value: str) -> Markup:
    """Escapes a hidden form value losslessly.
    C1 control characters stay raw, because HTML has no escapes for them."""
    return Markup(
        INVISIBLE.sub(
            lambda found: found[0] if "\x80" <= found[0] <= "\x9f" else f"&#{ord(found[0])};",
            escape(value),
        )
    )


def numbered(lines: Iterable[Markup], first: int = 1) -> Markup:
    """Renders lines of code, each with a link to itself.
    A template would take ten times as long."""
    link = 'tabindex="-1" aria-hidden="true"></a>'
    rows = [
        f'<span id="L{n}"><a href="#L{n}" data-n="{n}" {link}{escape(line)}\n</span>'
        for n, line in enumerate(lines, first)
    ]
    return Markup("".join(rows))


def name(text: object) -> Markup:
    """Renders an untrusted name on one line."""
    return Markup(f"<bdi>{escape(on_one_line(str(text)))}</bdi>")


def subject(text: str, autolinks: Autolinks) -> Markup:
    """Like ``name``, but marks references."""
    return Markup("<bdi>{}</bdi>").format(marked_message(on_one_line(text), autolinks))


def on_one_line(text: str) -> str:
    return visible(revealed(text)).replace("\n", "\\n").replace("\t", "\\t")


def when(at_s: float) -> Markup:
    """Renders a time. Recent times become placeholders, since pages are cached; ``with_times``
    later fills in the age."""
    at_s = min(max(int(at_s), 0), TIME_MAX_S)
    at = datetime.fromtimestamp(at_s, UTC)
    now = datetime.now(UTC)
    words = f"\x00{at_s}\x00" if -DAY_S < now.timestamp() - at_s < RECENT_S else day(at, now)
    return Markup(
        f'<time datetime="{at:%Y-%m-%dT%H:%M:%SZ}" title="{at.day} {at:%B %Y, %H:%M:%S} '
        f'UTC">{words}</time>'
    )


def exact_time(at_s: float) -> Markup:
    """Renders a time in UTC, to the second."""
    at = datetime.fromtimestamp(min(max(int(at_s), 0), TIME_MAX_S), UTC)
    return Markup(f'<time datetime="{at:%Y-%m-%dT%H:%M:%SZ}">{at:%Y-%m-%d %H:%M:%S}</time>')


def with_times(html: bytes, now_s: float) -> bytes:
    return (
        _RECENT.sub(lambda found: ago(int(found[1]), now_s).encode(), html)
        if b"\0" in html
        else html
    )


def ago(at_s: int, now_s: float) -> str:
    seconds = now_s - at_s
    if seconds >= RECENT_S:
        return day(datetime.fromtimestamp(at_s, UTC), datetime.fromtimestamp(now_s, UTC))
    return f"{duration(seconds)} ago" if seconds >= 60 else "a moment ago"


def day(at: datetime, now: datetime) -> str:
    """Formats a date, omitting the year for dates in the current year."""
    return f"{at.day} {at:%B}" if at.year == now.year else f"{at.day} {at:%B %Y}"


def number(count: float) -> str:
    return f"{count:,.0f}"


templates = cache(environment)


def links_of(job: PageJob) -> Links:
    return Links(job.repository, job.rev, job.root)


def render(template: str, job: PageJob, **values: Any) -> bytes:
    return (
        templates()
        .get_template(template)
        .render(job=job, links=links_of(job), **values)
        .encode("utf-8", "replace")
    )


def with_manual_links(message: str, root: str) -> Markup:
    """Renders a message as HTML, with its references to the manual as links."""

    def link(topic: str) -> Markup:
        page, _, anchor = topic.partition("#")
        address = manual_address(root, f"docs/{page}.md", anchor)
        return Markup('<a href="{}">gitquorum manual {}</a>').format(address, topic)

    parts = REFERENCE.split(visible(message))
    return Markup().join(link(part) if index % 2 else part for index, part in enumerate(parts))
