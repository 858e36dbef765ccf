"""Converts the formats that have no suitable Python library, by running an external program if one
is installed.

Each program runs with file inclusion disabled, and inherits the worker's memory limit.
"""

import os
import shutil
import subprocess
from pathlib import PurePosixPath

from node.service.workers.jobs import RESULT_BYTES_MAX

_ASCIIDOCTOR = (
    "asciidoctor",
    "--safe-mode=secure",
    "--embedded",
    "-ashowtitle",
    "-aidprefix=",
    "-aidseparator=-",
    "-",
)
_PANDOC = ("pandoc", "--sandbox", "--no-highlight", "--wrap=none", "--to=html", "--from")
_POD = """
$p = Pod::Simple::XHTML->new;
$p->html_header(""); $p->html_footer(""); $p->no_errata_section(1); $p->parse_characters(1);
$p->output_fh(*STDOUT); $p->parse_file(*STDIN)
"""

COMMANDS = {
    ".adoc": _ASCIIDOCTOR,
    ".asciidoc": _ASCIIDOCTOR,
    ".creole": (*_PANDOC, "creole"),
    ".mediawiki": (*_PANDOC, "mediawiki"),
    ".org": (*_PANDOC, "org"),
    ".pod": ("perl", "-CS", "-MPod::Simple::XHTML", "-e", _POD),
    ".rdoc": ("rdoc", "--pipe"),
    ".textile": (*_PANDOC, "textile"),
    ".wiki": (*_PANDOC, "mediawiki"),
}


def command_for(path: str) -> tuple[str, ...] | None:
    command = COMMANDS.get(PurePosixPath(path.lower()).suffix)
    return command if command and shutil.which(command[0]) else None


def to_html(command: tuple[str, ...], text: str, timeout_s: float) -> str:
    """Raises ``SubprocessError`` if the program fails, takes too long or writes too much."""
    done = subprocess.run(
        command,
        input=text.encode(errors="replace"),
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env={"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C.UTF-8"},
        cwd="/",
        timeout=timeout_s,
        check=True,
    )
    if len(done.stdout) > RESULT_BYTES_MAX:
        raise subprocess.SubprocessError(f"{command[0]} wrote more than {RESULT_BYTES_MAX} bytes")
    return done.stdout.decode(errors="replace")
