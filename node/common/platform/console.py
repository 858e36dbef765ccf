"""Makes a command's arguments and output the same on every system."""

import os
import sys
from io import TextIOWrapper


def prepare() -> None:
    """Call this once, before the process prints anything or starts a program."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            _prepare_stream(stream)
    if sys.platform == "win32":
        # Otherwise a git.exe in the current folder, perhaps from a clone, would be run.
        os.environ["NODEFAULTCURRENTDIRECTORYINEXEPATH"] = "1"


def _prepare_stream(stream: TextIOWrapper) -> None:
    if sys.platform == "win32" and not stream.isatty():
        # Python would write a legacy code page, and end a captured token with a carriage return.
        encoding = stream.encoding if os.environ.get("PYTHONIOENCODING") else "utf-8"
        stream.reconfigure(encoding=encoding, errors="backslashreplace", newline="\n")
    elif stream.errors == "strict":
        # A character that the terminal lacks must not fail a command that has done its work.
        stream.reconfigure(errors="backslashreplace")


def arguments() -> list[str]:
    """Returns the process's arguments. The shells of Windows leave ``~`` to the program.
    typer would also expand wildcards there, and so turn a branch pattern into names of files."""
    if sys.platform == "win32":
        return [
            os.path.expanduser(each) if each.startswith(("~/", "~\\")) else each
            for each in sys.argv[1:]
        ]
    return sys.argv[1:]
