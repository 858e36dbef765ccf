import argparse
import sys
from typing import get_args

from node.protocol.model.outpost_refs import Policy
from tests.simulation.outposts.model import Bound, Explorer

parser = argparse.ArgumentParser(
    description="Explores the reconciliation of outposts, with each policy."
)
for option, default in (("outposts", 1), ("jobs", 2), ("moves", 3), ("claims", 1)):
    parser.add_argument(f"--{option}", type=int, default=default)
parser.add_argument(
    "--absent", dest="exists", action="store_false", help="the branch does not exist at the start"
)
options = vars(parser.parse_args())
for policy in get_args(Policy):
    sys.stdout.write(f"{policy}: no violation, {dict(Explorer(Bound(policy, **options)).run())}\n")
