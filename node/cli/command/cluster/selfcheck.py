"""``gitquorum selfcheck``."""

from node.cli.command.options import WholeCluster
from node.cli.command.output import Output
from node.cli.diagnose.selfcheck import selfcheck


def command(home: WholeCluster, output: Output) -> None:
    """Push a commit to one node, clone it from another, and compare."""
    output.result(selfcheck(home, output))
