"""Copies repositories from any other Git server, and keeps them up to date.

    import_repository    returns a ``Report``; its dry run is ``pruned_refs``
    import_all           returns an ``OwnerOutcome``; its dry runs are ``preview_all`` and
                         ``plan_people``

They take a ``Job``, block, and raise ``CommandError`` and ``NodeSilent``. Progress goes to the
caller's ``Reporter``. Only git itself may use the terminal, and ``Job.quiet`` prevents that.
"""

from node.cli.importing.hosts.outcome import OwnerOutcome, Preview
from node.cli.importing.hosts.owner import import_all, plan_people, preview_all
from node.cli.importing.hosts.plan import Move
from node.cli.importing.people.outcome import PeopleOutcome
from node.cli.importing.pointers import Pointer, pointers_in
from node.cli.importing.protection.leftovers import left_exempt
from node.cli.importing.report import Report
from node.cli.importing.repository import Job, import_repository, pruned_refs
from node.cli.importing.source import Remote

__all__ = [
    "Job",
    "Move",
    "OwnerOutcome",
    "PeopleOutcome",
    "Pointer",
    "Preview",
    "Remote",
    "Report",
    "import_all",
    "import_repository",
    "left_exempt",
    "plan_people",
    "pointers_in",
    "preview_all",
    "pruned_refs",
]
