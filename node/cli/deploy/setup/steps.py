"""Works out which steps ``setup`` has to take on this machine, and completes the node's folder."""

from pathlib import Path

from node.cli.backup import Damaged, Destination, reading
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy.machine_node import MachineNode, as_owner_of, system_path
from node.cli.deploy.machines import UNIT_FILE, UNITS
from node.cli.deploy.setup import folder, former, service
from node.cli.deploy.setup.folder import Record
from node.cli.deploy.setup.plan import Joining, Plan
from node.common.text.shell import quoted
from node.storage.reset import FORMER


def has_node_to_put_aside(home: MachineNode, plan: Plan) -> bool:
    """Whether ``--force`` has a node to put aside.
    A rerun of the command that made the node continues instead."""
    if folder.is_free(home.folder):
        return False
    earlier = folder.earlier_run(home.folder, plan)
    standing, peers = former.standings(home)
    is_outside = standing in ("new", "rejoining")
    if earlier and (isinstance(plan, Joining) or not earlier.finished or not is_outside):
        return False
    if not peers:
        return True
    if isinstance(plan, Joining) and plan.node_id == folder.own_node(home.folder).id:
        return True
    raise CommandError(
        f"nothing was changed, because {', '.join(peers)} still count this machine's node as a "
        "member; check it with: gitquorum doctor. To take it out of that cluster, "
        "see: gitquorum manual run/scaling#remove-a-node",
        Exit.USAGE,
    )


def losses_of_starting_over(place: Path) -> list[str]:
    repositories = former.repositories_in(place)
    steps = [f"stop this machine's node, and move its {repositories} to {place}/data/{FORMER}"]
    if service.backup_timer():
        steps.append("end the nightly backup, because a new cluster needs a new folder")
    return steps


def lost_since(backup: Destination, number: int | None, *, with_keys: bool) -> list[str]:
    with reading(backup) as saved:
        advice = (
            "choose another with --number, as this lists them: "
            f"gitquorum backup list {saved.quoted}"
        )
        if number and number not in saved.numbers():
            raise CommandError(f"{backup} has no backup {number}; {advice}", Exit.NOT_FOUND)
        try:
            last = saved.backup(number or saved.numbers()[-1])
        except Damaged as error:
            raise CommandError(f"{error}; {advice}") from error
    steps = [
        (
            f"restore {last.contents} as of {last.at}: later pushes are lost, "
            "and access that was revoked since works again"
        )
    ]
    if not with_keys:
        steps.append(
            "use new keys and default settings, because the backup has none; "
            "put back issuers and hook_targets yourself"
        )
    return steps


def remaining_steps(place: Path, plan: Plan | None, record: Record | None) -> list[str]:
    steps = [] if service.user_ids() else [f"create the user {service.USER}"]
    if record is None and plan:
        steps.append(f"create {place}, with a new private key for {plan.node_id}")
        if isinstance(plan, Joining):
            steps.append(
                f"redeem the invitation at {plan.invitation.inviter_url}, "
                "for the settings and shared keys"
            )
        else:
            steps.append(
                f"{'restore' if plan.shared else 'create'} the cluster's CA and shared keys"
            )
        steps.append(
            f"issue a certificate for {plan.url or 'the node'}, and write {place}/node.toml"
        )
    if service.existing_unit() is None:
        steps.append(f"write {system_path(UNITS) / UNIT_FILE}")
    steps.append("enable and start the service, and wait until the node serves")
    source = record or plan
    arguments = source.arguments if source else {}
    if arguments.get("--admin") and not (record and record.finished):
        steps.append(f"create the cluster admin {arguments['--admin']}, and print a token")
    return steps


def configured(place: Path, plan: Plan | None, record: Record | None, reporter: Reporter) -> Record:
    """Completes the node's folder."""
    ids = service.make_user()
    if record is None:
        assert plan is not None, "without a plan, a run can only continue an earlier one"
        service.make_folder(place, ids)
        with as_owner_of(place):
            return folder.configure(place, plan, reporter)
    if place.stat().st_uid != ids[0]:
        raise CommandError(
            f"{place} does not belong to the node; run: "
            f"chown -R {service.USER}: {quoted(place)}, then try again"
        )
    with as_owner_of(place):
        if isinstance(plan, Joining) and folder.is_invited_again(place, record, plan):
            return folder.redeem(place, plan, reporter)
        return record
