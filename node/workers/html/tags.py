"""Renders a tag's annotation, which is shown above the tagged object."""

import re

from node.workers.charsets import decode
from node.workers.git import Git
from node.workers.html.job import PageJob
from node.workers.html.rendering import render
from node.workers.identities import identity_in

TAG_BYTES_MAX = 1024**2
NESTED_MAX = 4
"""The maximum number of tags to show from a chain of nested tags."""

_HEADERS = re.compile(r"object ([0-9a-f]+)\ntype (\w+)\ntag (.*)")
_SIGNATURE = re.compile(r"^-----BEGIN (?:PGP SIGNATURE|SSH SIGNATURE|SIGNED MESSAGE)-----$", re.MULTILINE)


def annotations(git: Git, job: PageJob, oid: str) -> bytes:
    """Renders the tag object ``oid`` and any nested tags."""
    html = b""
    for _ in range(NESTED_MAX):
        output, complete = git.limited_output("cat-file", "tag", oid, bytes_max=TAG_BYTES_MAX)
        content = decode(output)
        if not (headers := _HEADERS.match(content)):
            break
        text = content.partition("\n\n")[2].replace("\r\n", "\n")
        signed_at = max((found.start() for found in _SIGNATURE.finditer(text)), default=len(text))
        html += render(
            "tag.html",
            job,
            tag=headers[3][:200],
            tagger=identity_in(content, "tagger"),
            message=text[:signed_at].strip(),
            signature=text[signed_at:].strip(),
            command="" if complete else f"git cat-file tag {oid}",
        )
        oid = headers[1]
        if headers[2] != "tag":
            break
    return html
