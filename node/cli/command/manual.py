"""``gitquorum manual``: shows the installed manual, without asking any node."""

from collections.abc import Sequence
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.output import Output, table
from node.common import manual


def show(
    topic: Annotated[
        list[str] | None,
        typer.Argument(
            description="A page such as run/backup, a section such as run/scaling#add-a-node, "
            "or words to search for. Without it, the pages are listed."
        ),
    ],
    output: Output,
) -> None:
    """Read or search the manual.

    This works without a running node. In a browser, follow the link Help on any node.
    """
    asked = " ".join(topic or ())
    if not asked:
        _list([manual.sections_of(page)[0] for page in manual.pages()], output)
        return

    sections = manual.look_up(asked)
    if sections:
        _print(sections, output)
        return

    hits = manual.search(asked)
    if not hits:
        raise CommandError(
            f"the manual has nothing on {asked!r}; list its pages with: gitquorum manual",
            Exit.NOT_FOUND,
        )
    _list([hit.section for hit in hits], output)


def _print(sections: Sequence[manual.Section], output: Output) -> None:
    """The Markdown is printed as it is, so that its commands can be copied."""
    text = "".join(each.markdown for each in sections).rstrip()
    output.result({**_described(sections[0]), "markdown": text}, text)


def _list(sections: Sequence[manual.Section], output: Output) -> None:
    rows = [(each.topic, each.title) for each in sections]
    output.result({"topics": list(map(_described, sections))}, table(("topic", "title"), rows))
    if not output.as_json:
        output.progress("read one with: gitquorum manual TOPIC")


def _described(section: manual.Section) -> dict[str, str]:
    return {"topic": section.topic, "title": section.title}
