"""Simulates operator mistakes and hardware failures. Each method returns whether it caused its
accident.

Total data loss is never simulated: at least one member always keeps its disk. A disk is rolled
back, or a founder is rebuilt, only if a reachable peer has seen the node's newer state. Nothing
else could detect the rollback (docs/reference/limits.md).
"""

import shutil
import time
from itertools import count

from node.cli.deploy.local import processes
from node.common.crypto.keys import public_text, read_private
from node.storage.files import write_private_text
from node.storage.node_list import DiskFolder, load_nodes

SAVED_FILES = (
    "node.toml",
    "key.pem",
    "hook.key",
    "ssh.key",
    "ca.pem",
    "ca.key",
    "cert.pem",
    "tls.pem",
)
"""The files to back up, according to docs/run/recovery.md."""
FULL = "free_bytes_min = 1_000_000_000_000_000\n"
NODES_MAX = 6
NOTICED_S = 2.5
"""Long enough for a node's peers to receive its heartbeats."""


class Accidents:
    def __init__(self, deployment, ledger, rng):
        self.lost_keys = {}
        """The public keys of the nodes that are lost for good, by name."""
        self.data_lost = False
        """Whether a disk was destroyed or rolled back.
        If false, recovery must never ask the operator to accept data loss."""
        self._deployment = deployment
        self._ledger = ledger
        self._rng = rng
        self._copies = {}
        self._numbers = count(1)

    # ------------------------------------------------------------ nodes

    def grow(self):
        nodes = self._deployment.nodes
        if nodes[0].region or len(nodes) >= NODES_MAX or len(self._ready()) < len(nodes):
            return False
        total = min(NODES_MAX, len(nodes) + self._rng.choice((1, 2)))
        return self._deployment.grow(total)

    def drain(self):
        return self._command("node", "drain", self._rng.choice(self._deployment.nodes).id)

    def remove(self):
        """Removes a node.
        In half of the cases the node keeps running, as it would on a separate machine."""
        nodes = self._deployment.nodes
        node = self._rng.choice(nodes)
        if len(self._ready()) < len(nodes) or not self._command(
            "node", "drain", node.id, "--watch"
        ):
            return False
        return self._deployment.remove(
            node, self._any_node(), keep_running=self._rng.random() < 0.5
        )

    def lose_nodes(self):
        """Destroys machines and their keys. Often picks two voters of a deleted repository."""
        victims = self._victims(most=3, preferred=self._voters_in_trash())
        if not victims:
            return False
        for node in victims:
            self.lost_keys[node.id] = public_text(read_private(node.key))
            self._deployment.destroy(node)
            self._copies.pop(node.id, None)
        self._lose(f"lost for good: {_names(victims)}")
        return True

    def crash(self):
        running = self._deployment.running
        if len(running) < 2:
            return False
        self._deployment.crash(self._rng.choice(running))
        return True

    def cut_region(self):
        if not self._deployment.nodes[0].region or self._deployment.run("link", "cut").code:
            return False
        time.sleep(NOTICED_S)
        return True

    # ------------------------------------------------------------ folders

    def copy_folder(self, node=None):
        node = node or self._rng.choice(self._deployment.running)
        processes.kill(node)
        copy = self._deployment.home.folder.with_name(f"copy-{next(self._numbers)}")
        self._copies[node.id] = shutil.copytree(
            node.folder, copy, ignore=shutil.ignore_patterns("process.json", "log")
        )
        self._deployment.record(f"copied the folder of {node.id}")
        self._deployment.start(node)
        return True

    def restore_old_folder(self):
        """Restores a node's data directory, or the node's whole folder, from an old copy."""
        nodes = [node for node in self._witnessed() if node.id in self._copies]
        if not nodes:
            return False
        node = self._rng.choice(nodes)
        part = self._rng.choice(("data", "data", ""))
        processes.kill(node)
        shutil.rmtree(node.folder / part)
        shutil.copytree(self._copies[node.id] / part, node.folder / part)
        self._lose(f"restored an old copy of {node.id}/{part}")
        self._deployment.start(node)
        time.sleep(NOTICED_S)
        return True

    def restore_founder_alone(self):
        """Stops all nodes, then starts the founder with a backup from before the cluster grew. The
        founder can detect the rollback only from the node list stored next to its key."""
        founder, *peers = self._deployment.nodes
        copy = self._copies.get(founder.id)
        if (
            copy is None
            or not peers
            or len(self._ready()) <= len(peers)
            or load_nodes(copy / "data").nodes.keys() != {founder.id}
        ):
            return False
        for node in (founder, *peers):
            processes.kill(node)
        shutil.rmtree(founder.data)
        shutil.copytree(copy / "data", founder.data)
        self._lose(f"stopped all nodes, and restored {founder.id}/data from before the growth")
        self._deployment.start(founder)
        time.sleep(NOTICED_S)
        return True

    def rebuild_from_saved_files(self):
        nodes = self._witnessed()
        if not nodes:
            return False
        node = nodes[0] if self._rng.random() < 0.5 else self._rng.choice(nodes)
        processes.kill(node)
        for path in node.folder.iterdir():
            if path.name not in SAVED_FILES:
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        self._lose(f"rebuilt {node.id} from its saved files")
        self._deployment.start(node)
        time.sleep(NOTICED_S)
        return True

    def start_on_empty_folder(self):
        """Restarts nodes with empty data directories, as if their disks were permanently lost."""
        victims = self._victims(most=2)
        if not victims:
            return False
        for node in victims:
            processes.kill(node)
            shutil.rmtree(node.data)
            node.data.mkdir()
        self._lose(f"emptied the data of {_names(victims)}")
        self._deployment.start(*victims)
        return True

    def mount_late(self):
        """Starts nodes on empty mount points, pushes, and then mounts the nodes' volumes one by
        one."""
        running = self._deployment.running
        late = (
            running
            if self._rng.random() < 0.5
            else self._rng.sample(running, self._rng.randint(1, len(running)))
        )
        self._start_unmounted(late)
        self.push(self._rng.choice(late))
        # During a pause between two mounts, a node may rejoin. Mounting its volume afterwards rolls
        # that node back.
        self.data_lost |= self._mount(late) or len(late) < len(running)
        return True

    def found_second_cluster(self):
        """Starts all nodes on empty mount points. The state files next to their keys are missing,
        as if the keys had been copied without them.

        Nothing can stop the nodes from creating a second cluster, so no client pushes to it. Some
        volumes may be lost for good.
        """
        nodes = self._deployment.nodes
        if len(self._ready()) < len(nodes) or self._witnessed() != nodes:
            return False
        self._start_unmounted(nodes, forget=True)
        self._mount(self._rng.sample(nodes, self._rng.choice((len(nodes), len(nodes) - 1, 1))))
        for node in (node for node in nodes if (node.folder / "volume").exists()):
            shutil.rmtree(node.folder / "volume")
            self._lose(f"lost the volume of {node.id}")
        return True

    def _start_unmounted(self, nodes, *, forget=False):
        for node in nodes:
            processes.kill(node)
            node.data.rename(node.folder / "volume")
            node.data.mkdir()
            for path in vars(DiskFolder.of_key(node.key)).values() if forget else ():
                path.unlink(missing_ok=True)
        self._deployment.record(f"started before their volumes were mounted: {_names(nodes)}")
        self._deployment.start(*nodes)
        time.sleep(2 * NOTICED_S)

    def _mount(self, nodes):
        """Mounts the volumes one by one.
        Returns whether it paused after mounting a majority but before mounting the last."""
        paused = False
        for mounted, node in enumerate(nodes, 1):
            processes.kill(node)
            shutil.rmtree(node.data)
            (node.folder / "volume").rename(node.data)
            self._deployment.record(f"mounted the volume of {node.id}")
            self._deployment.start(node)
            pause_s = self._rng.choice((0.0, 1.0))
            time.sleep(pause_s)
            paused |= pause_s > 0 and len(nodes) / 2 < mounted < len(nodes)
        return paused

    def fill_disk(self):
        """Simulates a full disk by raising ``free_bytes_min``, so that the disk of the test machine
        is not filled."""
        node = self._rng.choice(self._deployment.running)
        self._deployment.record(f"filled the disk of {node.id}")
        self.configure(node, FULL + node.config.read_text().replace(FULL, ""))
        return True

    def free_space(self, node):
        self._deployment.record(f"freed space on {node.id}")
        self.configure(node, node.config.read_text().replace(FULL, ""))

    # ------------------------------------------------------------ repositories

    def push(self, node=None):
        live = self._ledger.live
        return bool(live) and self._ledger.push(
            self._rng.choice(sorted(live)), node or self._any_node()
        )

    def rename(self):
        live = self._ledger.live
        new = f"acme/renamed-{next(self._numbers)}"
        name = self._rng.choice(sorted(live)) if live else None
        if not live or not self._command("repo", "rename", name, new):
            return False
        live[new] = live.pop(name)
        return True

    def delete(self):
        live = self._ledger.live
        if not live:
            return False
        name = self._rng.choice(sorted(live))
        result = self._deployment.run(
            "repo", "delete", name, "--yes", "--node", self._any_node().id
        )
        if result.code in (0, 5):
            self._ledger.trash.append((name, live.pop(name)))
        return result.code == 0

    def recreate(self):
        """Creates a repository with the name of a deleted one."""
        ledger = self._ledger
        if not any(name not in ledger.live for name, _ in ledger.trash) and not self.delete():
            return False
        name = self._rng.choice([name for name, _ in ledger.trash if name not in ledger.live])
        ledger.create(name, self._any_node())
        return name in ledger.live

    def purge(self):
        kept = [each for _, each in self._ledger.trash if not each.purged]
        if not kept:
            return False
        repository = self._rng.choice(kept)
        code = self._deployment.run(
            "repo", "purge", "--id", repository.id, "--yes", "--node", self._any_node().id
        ).code
        repository.purged = code in (0, 4, 5)
        return code == 0

    def add_outpost(self):
        live = self._ledger.live
        if (
            not live
            or not self._deployment.nodes[0].region
            or len(self._ready()) < len(self._deployment.nodes)
        ):
            return False
        name = self._rng.choice(sorted(live))
        writes = self._rng.choice(("always", "cut-off"))
        result = self._deployment.run(
            "repo", "edit", name, "--outpost", "eu", "--writes", writes, "--json"
        )
        if result.code == 0:
            live[name].outposts.add(result.json["id"])
        return result.code == 0

    # ------------------------------------------------------------ choosing nodes

    def _lose(self, what):
        self.data_lost = True
        self._deployment.record(what)

    def _command(self, *arguments):
        return self._deployment.run(*arguments, "--node", self._any_node().id).code == 0

    def _any_node(self):
        return self._rng.choice(self._deployment.running)

    def _health(self):
        return {
            node: health
            for node in self._deployment.running
            if (health := self._deployment.get(node, "/health"))
        }

    def _ready(self):
        return [node for node, health in self._health().items() if health["status"] == "ok"]

    def _intact(self):
        """Returns the health of each intact node.
        A node is intact if its history is complete and peers list it as a member."""
        found = {
            node: health for node, health in self._health().items() if health.get("history_whole")
        }
        return {node: health for node, health in found.items() if not self._is_removed(node)}

    def _is_removed(self, node):
        lists = filter(
            None,
            (
                self._deployment.get(each, "/health")
                for each in self._deployment.running
                if each != node
            ),
        )
        return any(
            node.id not in {peer["node_id"] for peer in each["peers"]}
            for each in lists
            if each.get("history_whole")
        )

    def _voters_in_trash(self):
        if not self._ledger.trash or self._rng.random() < 0.3:
            return []
        found = self._deployment.get(self._any_node(), f"/-/stored/{self._ledger.trash[-1][1].id}")
        return found["voters"][:2] if found else []

    def _victims(self, most, preferred=()):
        """Picks nodes to damage. At least one node with intact data is always spared."""
        intact = list(self._intact())
        if not intact:
            return []
        survivor = self._rng.choice([node for node in intact if node.id not in preferred] or intact)
        others = [
            node for node in self._deployment.nodes if node != survivor and node.data.exists()
        ]
        chosen = [node for node in others if node.id in preferred]
        if chosen:
            return chosen
        return self._rng.sample(others, min(len(others), self._rng.randint(1, most)))

    def _witnessed(self):
        """Returns the nodes reported as alive by an intact member."""
        seen = {
            peer["node_id"]
            for health in self._intact().values()
            for peer in health["peers"]
            if peer["state"] == "alive"
        }
        return [node for node in self._deployment.running if node.id in seen]

    def configure(self, node, text):
        processes.kill(node)
        write_private_text(node.config, text)
        self._deployment.start(node)


def _names(nodes):
    return ", ".join(node.id for node in nodes)
