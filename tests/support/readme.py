"""The README's commands, as they are printed."""

import re

from tests import ROOT


def blocks():
    """Returns the lines of each block of commands, in order."""
    text = (ROOT / "README.md").read_text()
    return [block.splitlines() for block in re.findall(r"^```\n(.*?)^```", text, re.M | re.S)]
