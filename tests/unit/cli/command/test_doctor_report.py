"""Tests how ``doctor`` lays out its findings."""

import re

from node.cli.command.doctor.report import report
from node.cli.command.output import Output
from node.service.checks.check import Check

FIX = "gitquorum -C /var/lib/gitquorum/cluster start node-3"
FINDINGS = [
    Check("processes", "problem", "node-3 is gone, and has left no log", FIX),
    Check("git", "ok", "git version 2.39.5"),
]


def printed(width, capsys):
    Output().result(None, report(FINDINGS, width, remote=False))
    return capsys.readouterr().out.splitlines()


def test_a_terminal_shows_problems_last_and_never_breaks_a_fix(capsys):
    assert printed(40, capsys) == [
        "ok       git: git version 2.39.5",
        "PROBLEM  processes: node-3 is gone, and",
        "         has left no log",
        f"         → {FIX}",
    ]


def test_a_pipe_gets_one_row_of_four_fields_for_each_finding(capsys):
    rows = [re.split("  +", line.rstrip()) for line in printed(None, capsys)]
    assert rows[1:] == [
        ["PROBLEM", "processes", FINDINGS[0].detail, FIX],
        ["ok", "git", "git version 2.39.5", "–"],
    ]
