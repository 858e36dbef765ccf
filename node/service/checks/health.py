"""The checks that need only a node's health report. Add one to ``of_health``, and both ``doctor``
and the cluster page show it."""

from collections import defaultdict

from node.service.checks.check import Check, Reports, by_answer
from node.service.checks.clocks import clocks_agree
from node.service.checks.mail import mail_flows
from node.service.checks.merge_queues import candidates_built
from node.service.checks.nodes import history
from node.service.checks.search import indexes_current
from node.service.checks.versions import cluster_level


def of_health(statuses: Reports) -> list[Check]:
    checks = (
        broker_connections,
        open_to_network,
        cluster_level,
        settings_apply,
        candidates_built,
        ssh_open,
        disks_encrypted,
        data_on_disks,
        history,
        clocks_agree,
        large_files,
        bucket_works,
        mail_flows,
        indexes_current,
    )
    return [finding for check in checks for finding in check(statuses)]


def settings_apply(statuses: Reports) -> list[Check]:
    """The findings have no ``commands``, because only a person knows which value is meant."""
    nodes = defaultdict[tuple[str, str], list[str]](list)
    for node, state in statuses.items():
        for each in (state["health"] or {}).get("ignored_settings", ()):
            nodes[each["reason"], each["fix"]].append(node.id)
    return [
        Check("settings", "note", f"{', '.join(names)}: {reason}", fix)
        for (reason, fix), names in nodes.items()
    ]


def ssh_open(statuses: Reports) -> list[Check]:
    closed = by_answer(statuses, "ssh").get("closed")
    if not closed:
        return []
    fix = "gitquorum status shows the reason"
    return [Check("ssh", "problem", f"the SSH port is closed on {closed}", fix)]


def broker_connections(statuses: Reports) -> list[Check]:
    """Even a running broker may be frozen, be blocked by an alarm, or refuse a password."""
    found = []
    connected = []
    for node, state in statuses.items():
        broker = (state["health"] or {}).get("broker")
        if not broker:
            continue
        # A local broker has its own check.
        if node.address and (broker.get("name"), broker.get("state")) == ("rabbitmq", "up"):
            connected.append(node.id)
        if broker.get("state") == "down":
            effect = "; pushes continue over HTTP" if state["ready"] else ""
            said = f"{node.id} cannot use RabbitMQ: {broker['detail']}{effect}"
            found.append(
                Check(
                    "broker connection",
                    "problem",
                    said,
                    "see: gitquorum manual run/troubleshooting#the-broker-is-down",
                )
            )
    if found or not connected:
        return found
    return [Check("broker connection", "ok", f"RabbitMQ is used by {', '.join(connected)}")]


def open_to_network(statuses: Reports) -> list[Check]:
    """Finds nodes that were upgraded from a release without accounts, and still have none."""
    fix = (
        'set access = "tokens" in each node.toml, restart the nodes, and run: '
        "gitquorum user add NAME --admin"
    )
    return [
        Check(
            "access",
            "note",
            f"anyone who can reach {nodes} can read, change and delete every repository",
            fix,
        )
        for is_open, nodes in by_answer(statuses, "open_to_network").items()
        if is_open
    ]


def data_on_disks(statuses: Reports) -> list[Check]:
    nodes = by_answer(statuses, "in_memory").get(True)
    if not nodes:
        return []
    return [
        Check(
            "durability",
            "note",
            f"data_dir is on a tmpfs, so a reboot or a power cut erases the data of {nodes}",
            "see: gitquorum manual reference/deployment#move-the-data-to-another-disk",
        )
    ]


def disks_encrypted(statuses: Reports) -> list[Check]:
    found = by_answer(statuses, "encrypted")
    checks = []
    if nodes := found.get(True):
        checks.append(Check("encryption", "ok", f"encrypted disk: {nodes}"))
    if nodes := found.get(False):
        checks.append(
            Check(
                "encryption",
                "note",
                f"no encrypted disk: {nodes}",
                "see: gitquorum manual run/deploy#encrypted-disks",
            )
        )
    if nodes := found.get(None):
        checks.append(
            Check("encryption", "note", f"cannot tell whether the disk is encrypted: {nodes}")
        )
    return checks


def large_files(statuses: Reports) -> list[Check]:
    """Reports nodes that lack large files, because those files then have fewer copies (L6)."""
    checks = []
    wait = "do not remove a disk meanwhile; if this persists, gitquorum verify lists the files"
    for count, nodes in by_answer(statuses, "lfs_missing").items():
        if count is None:
            checks.append(Check("large files", "note", f"not counted yet on {nodes}"))
        elif count:
            checks.append(Check("large files", "problem", f"{count:,} missing on {nodes}", wait))
    stores = by_answer(statuses, "lfs_store")
    if len(stores) > 1:
        differing = "; ".join(f"{nodes}: {store or 'none'}" for store, nodes in stores.items())
        checks.append(
            Check(
                "lfs_store",
                "problem",
                differing,
                "set the same value in each node.toml, and restart the nodes",
            )
        )
    elif store := next(iter(stores), ""):
        checks.append(
            Check(
                "lfs_store",
                "note",
                f"new large files are as durable as {store}; no node has a copy",
            )
        )
    return checks


def bucket_works(statuses: Reports) -> list[Check]:
    fix = (
        "check lfs_endpoint, the node's credentials for the bucket, and the bucket's policy; "
        "see: gitquorum manual use/large-files#a-bucket"
    )
    problems = by_answer(statuses, "lfs_store_problem")
    return [
        Check("bucket", "problem", f"{nodes}: {problem}", fix)
        for problem, nodes in problems.items()
        if problem
    ]
