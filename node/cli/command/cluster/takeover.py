"""``gitquorum take-over``."""

from node.cli.client.restoration import record_takeover, restoration_at
from node.cli.client.schedules import schedules_at
from node.cli.command.options import Confirm, NodeUrl
from node.cli.command.output import Output
from node.cli.command.schedule.options import what_is_kept, when
from node.service.checks.restoration import restrictions


def take_over(url: NodeUrl, output: Output, confirm: Confirm) -> None:
    """Declare that this restored cluster replaces the one that was backed up.

    Until then it counts as a rehearsal, and leaves the original's backups and large files alone.
    Never run this while the original is in use. It cannot be undone.
    """
    state = restoration_at(url)
    if state["taken_over_at"]:
        output.result(state, f"this cluster has already taken over, at {state['taken_over_at']}")
        return
    if not state["awaits_takeover"]:
        output.result(
            state, "nothing to take over: this cluster was not restored from another one's backup"
        )
        return

    output.progress(f"So far, the cluster at {url} {restrictions(state)}.")
    if state["backup"]:
        output.progress(
            f"It continues from backup {state['backup']} of {state['backup_at']}. "
            "Any newer backups stay until you give them up."
        )
    for schedule in schedules_at(url):
        if schedule["backup"]["state"] == "held":
            times = when(schedule["every_hours"], schedule["at"])
            output.progress(
                f"It will back up to {schedule['destination']} at once and {times}, "
                f"and keep {what_is_kept(schedule['keep'])}."
            )
    confirm("Is the original cluster gone for good?")
    output.result(record_takeover(url), "this cluster has taken over; check it: gitquorum doctor")
