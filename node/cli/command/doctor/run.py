"""``gitquorum doctor``."""

import sys
from dataclasses import asdict
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.doctor.report import report
from node.cli.command.options import At, From, cluster_of, home_of
from node.cli.command.output import Output
from node.cli.deploy.local.home import Home, NoCluster
from node.cli.deploy.remote_home import RemoteHome
from node.cli.diagnose.doctor.run import examine


def _cluster_or_folder(context: typer.Context, node: At) -> Home:
    """Without a cluster, doctor still checks this machine, if it can run nodes."""
    try:
        return cluster_of(context, node, partial=True)
    except NoCluster:
        if sys.platform != "linux":
            raise
        return home_of(context)


def doctor(
    home: Annotated[Home, From(_cluster_or_folder)],
    output: Output,
    *,
    every: Annotated[
        bool, typer.Option("--all", description="Check every repository, however long that takes.")
    ] = False,
) -> None:
    """Check the cluster for problems, and show how to fix them. Ends within 25 seconds."""
    findings = examine(home, every=every)
    remote = isinstance(home, RemoteHome)
    shown = report(findings, output.terminal_width, remote=remote)
    output.result([asdict(finding) for finding in findings], shown)
    problems = sum(finding.state == "problem" for finding in findings)
    if problems:
        raise CommandError(f"{problems} problem{'s' if problems > 1 else ''} found", Exit.FAILED)
