"""``gitquorum init --compose``: makes the keys, passwords and configurations that ``compose.yaml``
needs.

    .env                       beside compose.yaml: where the secrets are, who may read them, ports;
                               no secret in it
    .gitquorum-compose/        mode 0700
      passwords.json           the broker users' passwords    ┐ the sources, which are
      node-1/hook.key ssh.key  keys for webhooks and SSH      │ generated only once
      node-1/key.pem           a node's private key           ┘
      node-1/node.toml         its configuration              ┐
      broker/definitions.json  vhost, users, limits, queues   │ derived from the sources,
      broker/rabbitmq.conf                                    │ and recreated if removed
      broker/erlang.cookie     the broker cluster's cookie    ┘
      node-1/state/            where the node records its cluster, outside its volume (I3)
      observability/           with --observability: see ``observability/containers.py``

Existing files are not changed. Missing ones are made, and missing lines are added at the end of
``.env``. If an option differs from an existing setting, the command reports that. As in Compose, a
variable in the environment overrides ``.env``.

The node containers run as the user who runs this command, who can read the private files. If that
is root, they run as the image's user instead, who then owns the nodes' files, because a node should
not run as root. Symbolic links are refused, since root would change the owner of their targets.
RabbitMQ's uid differs between images, so its two files are world-readable in the container. On the
host, the folder's mode protects them (the passwords in them are salted hashes). The cookie is read
by the container's root user.
"""

import json
import os
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal
from urllib.parse import quote

from broker.topology import VHOST, definitions
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy.env_file import append_env, assignment, read_env
from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.brokers import passwords
from node.cli.deploy.local.home import SSH_ABOVE, BrokerChoice, Cluster, Home
from node.cli.deploy.local.init import check_name
from node.cli.deploy.local.settings_file import NEW_CLUSTER, settings_toml
from node.cli.deploy.observability import containers as watchers
from node.cli.deploy.observability.receiver import Receiver
from node.common.crypto.keys import KeyRefused, public_text, read_private, write_private
from node.common.text.files import read_toml
from node.config import Config
from node.migrations.first_local_cluster import missing_in_compose
from node.protocol.model.ids import NodeId
from node.storage.files import write_private_text

FOLDER = ".gitquorum-compose"
STATE = "state"
NODES = 3
"""The number of nodes in compose.yaml."""
BROKERS = ("rabbitmq", "rabbitmq-2", "rabbitmq-3")
"""The host names of the brokers. The first always runs.
The others run only if their Compose profile is enabled."""
PROFILE = "broker-cluster"
NODE_PORT = 3001
"""The port that a node listens on inside its container."""
MANAGEMENT_PORT = 15672
IMAGE_UID = 10001
"""The user in the Dockerfile."""

Kind = Literal["classic", "quorum"]


@dataclass(frozen=True, slots=True)
class ComposeOptions:
    """The options from the command line and the environment."""

    nodes: int = NODES
    base_port: int = 3001
    management_port: int = MANAGEMENT_PORT
    name: str = "gitquorum"
    broker_cluster: bool = False
    images: dict[str, str] = field(default_factory=dict)
    """``BASE_IMAGE`` and ``RABBITMQ_IMAGE``, if set.
    They are written to ``.env``, so later commands need not repeat them."""
    access: str = "tokens"
    observability: bool = False
    receiver: Receiver | None = None


def init_compose(
    project: Path, options: ComposeOptions, reporter: Reporter
) -> dict[str, list[str]]:
    """Creates the missing files in the folder of ``compose.yaml``. Prints and returns the files
    created or extended.

    Raises:
        CommandError: USAGE for invalid options; FAILED if a source file is missing although files
            derived from it exist.
    """
    if not (project / "compose.yaml").is_file():
        raise CommandError(
            f"no compose.yaml in {project}; run this command in gitquorum's source folder",
            Exit.USAGE,
        )
    if options.nodes != NODES:
        raise CommandError(f"compose.yaml has {NODES} nodes, not {options.nodes}", Exit.USAGE)
    if (
        not 1 <= options.base_port <= 65_535 - SSH_ABOVE - NODES
        or not 1 <= options.management_port <= 65_535
    ):
        raise CommandError("ports must be between 1 and 65535", Exit.USAGE)
    ports = [
        options.base_port + above + number for above in (0, SSH_ABOVE) for number in range(NODES)
    ]
    if options.management_port in ports:
        raise CommandError(
            f"port {options.management_port} cannot be used for both a node and the management UI",
            Exit.USAGE,
        )
    check_name(options.name)
    if options.receiver and options.receiver.is_local:
        raise CommandError(
            f"{options.receiver.host} would refer to Alertmanager's own container; "
            "use a host that Alertmanager can reach",
            Exit.USAGE,
        )
    task = _Project(project, options)
    try:
        made = [str(path.relative_to(project)) for path in task.complete()]
    except PermissionError as error:
        raise CommandError(_not_permitted(Path(error.filename or project))) from error
    for line in (*task.kept(), *task.notes):
        reporter.progress(line)
    named = dict.fromkeys(re.sub(f"(?<=/{watchers.FOLDER}/).*", "", name) for name in made)
    if made:
        reporter.progress(f"made {', '.join(named)}")
    else:
        reporter.progress(f"nothing is missing ({FOLDER}/ and .env); nothing was changed")
    reporter.progress("next: docker compose up -d   (or: docker-compose up -d)")
    if options.access != "open":
        reporter.progress(
            "then, for the first account: "
            "docker compose exec node-1 gitquorum user add NAME --admin"
        )
    if options.observability:
        reporter.progress(f"graphs will be at {task.grafana_url()}")
    return {"made": made}


class _Project:
    """One folder with a ``compose.yaml``."""

    def __init__(self, project: Path, options: ComposeOptions) -> None:
        self._options = options
        self._env = project / ".env"
        self._home = Home(project / FOLDER)
        self._broker = self._home.folder / "broker"
        places = tuple(
            self._home.local_node(f"node-{number}", NODE_PORT) for number in range(1, NODES + 1)
        )
        self._cluster = Cluster(options.name, places, BrokerChoice())
        self._made: list[Path] = []
        self.notes: list[str] = []

    def complete(self) -> list[Path]:
        self._check_links()
        self._check_env()
        self._check_sources()
        kind = self._kind()
        self._check_profile(kind)
        self._home.make()
        with self._home.locked():
            self._make_sources()
            keys = {place.id: public_text(_key(place.key)) for place in self._cluster.nodes}
            for place in self._cluster.nodes:
                self._write(place.config, self._node_toml(place.id, keys, kind))
            self.notes += missing_in_compose(self._cluster)
            self._make_broker(kind)
            self._make_observability(kind)
            self._give_to_nodes()
            self._complete_env(kind)
        return self._made

    def kept(self) -> Iterator[str]:
        """Yields a message for each option that conflicts with an existing setting.
        Ignores options with default values."""
        usual = ComposeOptions()
        there = self._settings()
        asked = dict(self._options.images)
        if self._options.base_port != usual.base_port:
            asked |= self._ports()
        if self._options.management_port != usual.management_port:
            asked["GITQUORUM_MANAGEMENT_PORT"] = str(self._options.management_port)
        for name, value in asked.items():
            if there[name] != value:
                yield (
                    f"kept {name}={there[name]} (not {value}): {self._source(name)} says so; "
                    "change it there"
                )
        for name, value in read_env(self._env, os.environ).items():
            if name in self._wanted(self._kind()) and there[name] != value:
                yield (
                    f"in this shell, Compose uses {name}={there[name]} from the environment, "
                    f"not {value} from {self._env}"
                )
        if there.get("COMPOSE_ENV_FILES") or there.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in (
            "1",
            "t",
            "true",
        ):
            yield (
                f"Compose may not read {self._env}: "
                "unset COMPOSE_ENV_FILES and COMPOSE_DISABLE_ENV_FILE"
            )
        for place in self._cluster.nodes:
            name = read_toml(place.config).get("cluster", usual.name)
            if self._options.name not in (usual.name, name):
                yield (
                    f"kept cluster = {name!r} (not {self._options.name!r}): {place.config} says so"
                )
                return

    def grafana_url(self) -> str:
        name = "GITQUORUM_GRAFANA_PORT"
        return f"http://127.0.0.1:{self._settings()[name] or watchers.PORTS[name]}"

    # ------------------------------------------------------------ existing files

    def _check_links(self) -> None:
        """Refuses to continue if any file to be read, written or chowned is a symbolic link."""
        folder = self._home.folder
        files = [self._env, self._home.passwords, folder / "lock"]
        files += [
            self._broker,
            *(
                self._broker / name
                for name in ("definitions.json", "rabbitmq.conf", "erlang.cookie")
            ),
        ]
        for place in self._cluster.nodes:
            files += [
                place.folder,
                place.key,
                place.config,
                place.folder / STATE,
                *(place.folder / file for file in shared_keys.FILES),
            ]
        fresh = [path.with_name(path.name + ".new") for path in files]
        for path in (folder, *files, *fresh):
            if path.is_symlink():
                raise CommandError(
                    f"{path} is a symbolic link; replace it with a regular file or folder"
                )

    def _check_env(self) -> None:
        """Rejects empty or invalid values in ``.env``.
        Otherwise Compose would wrongly advise the user to rerun ``init``."""
        there = self._settings()
        folder = self._home.folder
        uid = there.get("GITQUORUM_UID")
        secrets_in = there.get("GITQUORUM_SECRETS")
        if uid is not None and not re.fullmatch(r"[0-9]{1,10}", uid):
            raise self._invalid("GITQUORUM_UID", "a user id")
        if (
            secrets_in is not None
            and (self._env.parent / os.path.expanduser(secrets_in)).resolve() != folder.resolve()
        ):
            raise self._invalid("GITQUORUM_SECRETS", str(folder))

    def _invalid(self, name: str, expected: str) -> CommandError:
        fix = f"unset {name}" if name in os.environ else "remove the line"
        setting = f"{self._source(name)} sets {name}={self._settings()[name]}"
        return CommandError(
            f"{setting}, which is not {expected}; {fix}, then run the command again"
        )

    def _check_sources(self) -> None:
        """Refuses to continue if a key or password is missing: a new one would not match the
        existing configurations."""
        derived = [
            *(place.config for place in self._cluster.nodes),
            self._broker / "definitions.json",
        ]
        made_from = [path.name for path in derived if path.exists()]
        if not made_from:
            return
        for source in (self._home.passwords, *(place.key for place in self._cluster.nodes)):
            if not source.exists():
                raise CommandError(
                    f"{source} is missing, but {made_from[0]} depends on it: "
                    "restore the missing file"
                )

    def _kind(self) -> Kind:
        """Returns the queue type that the nodes are configured with.
        For a new setup, returns the requested type."""
        wanted: Kind = "quorum" if self._options.broker_cluster else "classic"
        for place in self._cluster.nodes:
            if place.config.exists():
                there = read_toml(place.config).get("queue_type", "classic")
                if there != wanted and self._options.broker_cluster:
                    raise CommandError(
                        f"{self._home.folder} was made for a single broker; to change that, "
                        "see: gitquorum manual reference/deployment#three-brokers"
                    )
                return "quorum" if there == "quorum" else "classic"
        return wanted

    def _check_profile(self, kind: Kind) -> None:
        there = self._settings().get("COMPOSE_PROFILES")
        for profile in self._profiles(kind):
            if there is not None and {profile, "*"}.isdisjoint(map(str.strip, there.split(","))):
                source = self._source("COMPOSE_PROFILES")
                raise CommandError(
                    f"{source} sets COMPOSE_PROFILES; add {profile} to it, "
                    "then run this command again"
                )

    def _profiles(self, kind: Kind) -> list[str]:
        wanted = {PROFILE: kind == "quorum", watchers.PROFILE: self._options.observability}
        return [profile for profile, is_wanted in wanted.items() if is_wanted]

    def _settings(self) -> dict[str, str]:
        """The variables that Compose sees."""
        return {**read_env(self._env, os.environ), **os.environ}

    def _source(self, name: str) -> str:
        return "the environment" if name in os.environ else str(self._env)

    # ------------------------------------------------------------ new files

    def _make_sources(self) -> None:
        if not self._home.passwords.exists():
            self._made.append(self._home.passwords)
        self._passwords = passwords(self._home, self._cluster)
        for place in self._cluster.nodes:
            place.folder.mkdir(mode=0o700, exist_ok=True)
            if not place.key.exists():
                self._make_state(place.folder / STATE)
                write_private(place.key)
                self._made.append(place.key)
        self._made += shared_keys.complete(place.folder for place in self._cluster.nodes)

    def _make_state(self, folder: Path) -> None:
        """Only a new key gets this folder. An empty one would let an older node found again."""
        folder.mkdir(mode=0o700, exist_ok=True)
        if os.geteuid() == 0:
            os.chown(folder, self._uid(), 0, follow_symlinks=False)

    def _node_toml(self, node: str, keys: dict[str, str], kind: Kind) -> str:
        """Returns a node's configuration.
        Its address and port come from the image's environment."""
        urls = [
            f"amqp://{node}:{self._passwords[node]}@{host}:5672/{quote(VHOST, safe='')}"
            for host in _brokers(kind)
        ]
        settings = {
            "node_id": node,
            "cluster": self._options.name,
            "data_dir": "/data",
            "private_key": "key.pem",
            "access": self._options.access,
            "plaintext": True,
            "transport": "amqp",
            "amqp_url": ",".join(urls),
            "queue_type": kind,
            **NEW_CLUSTER,
            "members": [
                {"id": peer, "url": f"http://{peer}:{NODE_PORT}", "public_keys": [public]}
                for peer, public in keys.items()
            ],
        }
        comments = {"plaintext": "between the containers; ports are published on 127.0.0.1 only"}
        remark = "That command makes this file again if it is removed, and never changes it."
        return settings_toml(settings, "gitquorum init --compose", comments, remark)

    def _make_broker(self, kind: Kind) -> None:
        self._broker.mkdir(mode=0o700, exist_ok=True)
        members = [NodeId(place.id) for place in self._cluster.nodes]
        inspect_length: int = Config.model_fields["inspect_length"].default
        described: dict[str, Any] = definitions(
            members, self._passwords, inspect_length, queue_type=kind
        )
        self._write(
            self._broker / "definitions.json", json.dumps(described, indent=1) + "\n", mode=0o644
        )
        self._write(
            self._broker / "rabbitmq.conf", "\n".join(rabbitmq_conf(kind)) + "\n", mode=0o644
        )
        self._write(self._broker / "erlang.cookie", secrets.token_hex(24))

    def _make_observability(self, kind: Kind) -> None:
        if not self._options.observability:
            return
        name = read_toml(self._cluster.nodes[0].config).get("cluster", self._options.name)
        nodes = [place.id for place in self._cluster.nodes]
        folder = watchers.complete(
            self._home.folder, name, nodes, _brokers(kind), self._options.receiver
        )
        self._made += folder.made
        self.notes += folder.notes

    def _give_to_nodes(self) -> None:
        """Makes the container user the owner of the nodes' files.
        This is only needed, and only possible, as root."""
        if os.geteuid() != 0:
            return
        uid = self._uid()
        for place in self._cluster.nodes:
            shared = [place.folder / file for file in shared_keys.FILES]
            for path in (place.key, place.config, *shared, place.folder):
                os.chown(path, uid, 0, follow_symlinks=False)

    def _uid(self) -> int:
        said = self._settings().get("GITQUORUM_UID", "")
        return int(said) if said.isdecimal() else (os.geteuid() or IMAGE_UID)

    def _ports(self) -> dict[str, str]:
        return {
            f"GITQUORUM_{kind}_{number}": str(self._options.base_port + above + number - 1)
            for kind, above in (("PORT", 0), ("SSH", SSH_ABOVE))
            for number in range(1, NODES + 1)
        }

    def _wanted(self, kind: Kind) -> dict[str, str]:
        wanted = {
            "GITQUORUM_SECRETS": f"./{FOLDER}",
            "GITQUORUM_UID": str(self._uid()),
            **self._ports(),
            "GITQUORUM_MANAGEMENT_PORT": str(self._options.management_port),
            **self._options.images,
        }
        if self._options.observability:
            wanted.update(watchers.PORTS)
        profiles = self._profiles(kind)
        if profiles:
            wanted["COMPOSE_PROFILES"] = ",".join(profiles)
        return wanted

    def _complete_env(self, kind: Kind) -> None:
        """Adds what the file lacks even if the environment has it, because the next shell may
        not."""
        there = read_env(self._env, os.environ)
        missing = {name: value for name, value in self._wanted(kind).items() if name not in there}
        if not missing:
            return
        if not self._env.exists():
            head = (
                "# Made by gitquorum init --compose, which only adds what is missing; "
                "see: gitquorum manual run/deploy"
            )
            lines = [head, *(assignment(name, value) for name, value in missing.items())]
            # It holds no secret, and every Docker user reads it.
            write_private_text(self._env, "\n".join(lines) + "\n", 0o644)
        else:
            append_env(self._env, missing)
        self._made.append(self._env)

    def _write(self, path: Path, text: str, mode: int = 0o600) -> None:
        """Writes the file unless it exists."""
        if path.exists():
            return
        write_private_text(path, text, mode)
        self._made.append(path)


def _brokers(kind: Kind) -> tuple[str, ...]:
    return BROKERS if kind == "quorum" else BROKERS[:1]


def rabbitmq_conf(kind: Kind) -> Iterator[str]:
    """Yields the lines of ``rabbitmq.conf``, which supplements the image's own configuration on
    RabbitMQ 3.10 and 4.x."""
    yield (
        "# Made by gitquorum init --compose. Definitions are loaded at every start; "
        "with them there is no user guest."
    )
    yield "load_definitions = /etc/rabbitmq/gitquorum.json"
    yield "log.console = true"
    if kind == "quorum":
        yield "cluster_formation.peer_discovery_backend = classic_config"
        for number, host in enumerate(BROKERS, start=1):
            yield f"cluster_formation.classic_config.nodes.{number} = rabbit@{host}"
        # A broker without a majority must stop serving: its quorum queues do not work, so the nodes
        # should try another broker.
        yield "cluster_partition_handling = pause_minority"


def _not_permitted(path: Path) -> str:
    """Returns a permission error message.
    It names the folder's owner, because the folder was often created by root."""
    existing = next((each for each in (path, *path.parents) if _owner(each) is not None), path)
    owner = "root" if _owner(existing) == 0 else f"user {_owner(existing)}"
    return (
        f"not permitted: {path}; {existing} belongs to {owner}: run it as {owner} (sudo), "
        "or give it to yourself with chown -R"
    )


def _owner(path: Path) -> int | None:
    try:
        return path.lstat().st_uid
    except OSError:
        return None


def _key(path: Path) -> Any:
    try:
        return read_private(path)
    except KeyRefused as error:
        raise CommandError(str(error)) from error
