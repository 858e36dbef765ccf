"""Prepares the journal migration of a local cluster that release c5eb477 created.
This must run before any node starts."""

from pydantic import ValidationError

from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import Cluster
from node.common.ports.errors import JournalRefused
from node.common.text.files import read_toml
from node.config import plain
from node.migrations.first_journal import ACCESS_REPOSITORY_EXISTS, OLD_FORMAT
from node.migrations.first_settings import STAYS_OPEN, journal_format, keep_open
from node.records.access.records import ACCESS_REPOSITORY


def prepare_migration(cluster: Cluster, reporter: Reporter) -> None:
    """Prepares the migration if any node's journal is still in format 4. Raises
    ``CommandError``."""
    formats = {node: journal_format(node.config) for node in cluster.nodes}
    old = [node for node, number in formats.items() if number == OLD_FORMAT]
    if not old:
        return
    for node in old:
        if processes.running(node) is not None:
            raise CommandError(
                f"{node.id} still runs the old release. To upgrade, run: gitquorum down, "
                "then gitquorum up"
            )
        if any(
            f"{path.parent.name}/{path.stem}".lower() == ACCESS_REPOSITORY.key
            for path in node.data.glob("*/*.git")
        ):
            raise CommandError(ACCESS_REPOSITORY_EXISTS)
    # Include nodes that have lost their journal, because all nodes need the same ``access``
    # setting.
    try:
        opened = [
            keep_open(node.config)
            for node, number in formats.items()
            if number in (OLD_FORMAT, None)
        ]
    except (JournalRefused, ValidationError) as error:
        raise CommandError(plain(error)) from error
    reporter.progress(
        f"migrating the data of {', '.join(node.id for node in old)} from an earlier release"
    )
    if any(opened):
        reporter.warning(STAYS_OPEN)


def missing_in_compose(cluster: Cluster) -> list[str]:
    """Returns upgrade advice if the Compose settings are outdated.
    The data is inside volumes, so it cannot be checked."""
    needed = {"access", "plaintext", "tls_certificate"}
    old = [str(node.config) for node in cluster.nodes if needed.isdisjoint(read_toml(node.config))]
    if not old:
        return []
    return [
        f"these files are from an earlier release: {', '.join(old)}",
        (
            'add at the top of each: plaintext = true, and either access = "tokens", or, '
            'for clients without a token, access = "open" and open_to_network = true'
        ),
    ]
