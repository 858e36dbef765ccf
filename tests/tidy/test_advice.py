"""Every gitquorum command that ``doctor`` or a runbook recommends exists."""

import re
from pathlib import Path

from node.command.commands import SECTIONS
from node.command.lazy import LazyGroup

ROOT = Path(__file__).parents[2]
ADVICE = ("node/command/doctor/*.py", "node/command/cluster/copies.py", "node/crypto/validity.py", "docs/run/monitoring.md")
CALL = re.compile(r"""(?:[`"(]|[:;&] |run )gitquorum (?:-C \S+ )?([a-z][a-z-]+)(?: ([a-z][a-z-]+))?""")


def test_advice_names_only_commands_that_exist():
    commands = {name: entry for section in SECTIONS.values() for name, entry in section.items()}
    calls = {call for pattern in ADVICE for path in ROOT.glob(pattern) for call in CALL.findall(path.read_text())}
    assert ("renew-certificate", "") in calls
    for name, verb in calls:
        assert name in commands, f"gitquorum {name}"
        if verb and isinstance(commands[name], LazyGroup):
            assert verb in commands[name].list_commands(None), f"gitquorum {name} {verb}"
