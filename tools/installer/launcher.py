"""Writes a release's ``bin/gitquorum``, which explains itself if the release's Python is gone.

pip's script names that Python in its first line. Without it, the kernel only says that the script
does not exist, and systemd repeats the start forever. A shell script therefore checks first. It
runs a second script of the same name, so that the process is still called ``gitquorum``.
"""

import shlex

from tools.installer.releases import Release

NEEDS_INSTALL = 78
"""``EX_CONFIG`` of sysexits.h. The unit does not restart the node after this exit code."""
ADVICE = (
    "gitquorum: the Python that this release was installed with has been removed or replaced; "
    "as root, run this in a checkout of gitquorum: make install"
)

_SHELL = """\
#!/bin/sh
[ -x {python} ] || {{ echo {advice} >&2; exit {code}; }}
exec {script} "$0" "$@"
"""
_PYTHON = """\
#!{python}
import sys

if sys.implementation.cache_tag != {cache_tag!r}:
    print({advice!r}, file=sys.stderr)
    sys.exit({code})

from node.__main__ import main

del sys.argv[0]
sys.exit(main())
"""


def write_launcher(release: Release, cache_tag: str) -> None:
    """``cache_tag`` identifies the version of Python for which the release was built."""
    script = release.folder / "libexec/gitquorum"
    texts = {
        script: _PYTHON.format(
            python=release.python, cache_tag=cache_tag, advice=ADVICE, code=NEEDS_INSTALL
        ),
        release.program: _SHELL.format(
            python=shlex.quote(str(release.python)),
            advice=shlex.quote(ADVICE),
            code=NEEDS_INSTALL,
            script=shlex.quote(str(script)),
        ),
    }
    for path, text in texts.items():
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)
