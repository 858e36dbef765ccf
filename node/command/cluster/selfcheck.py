"""``gitquorum selfcheck``."""

from node.command.options import WholeCluster
from node.command.output import Output
from node.diagnose.selfcheck import selfcheck


def command(home: WholeCluster, output: Output) -> None:
    """Push a commit to one node, clone it from another, and compare."""
    output.result(selfcheck(home, output))
