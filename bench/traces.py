"""``python -m bench.traces --pushes 1000``: does a receiver of spans that hangs make pushes slower (W4)?

node-1 sends every transaction to a port that accepts and never answers; node-2 sends none. Pushes go to both in turn, so both
meet the same machine.
"""

import argparse
import os
import socket
from contextlib import closing

from node.command.drill.push import ZERO, Fate, commit
from node.command.local import processes
from tests.support.cluster.lab import lab, machine, spread, tell


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pushes", type=int, default=1000)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    took_ms: dict[int, list[float]] = {1: [], 2: []}
    with socket.create_server(("127.0.0.1", 0)) as hanging, lab() as cluster:
        url = f"http://127.0.0.1:{hanging.getsockname()[1]}/v1/traces"
        for number, settings in ((1, {"GITQUORUM_OTLP_URL": url, "GITQUORUM_TRACE_SHARE": "1"}), (2, {})):
            cluster.kill(number)
            processes.start(cluster.node(number), environ={**os.environ, **settings})
            cluster.wait_well()
        with (
            closing(cluster.client(1, cluster.create("a/one"))) as one,
            closing(cluster.client(2, cluster.create("a/two"))) as two,
        ):
            old = ZERO
            for push in range(options.pushes):
                new, pack = commit(old, str(push))
                for number, client in ((1, one), (2, two))[:: 1 if push % 2 else -1]:
                    pushed = client.push("refs/heads/main", old, new, pack)
                    assert pushed.fate is Fate.ACKNOWLEDGED, pushed
                    took_ms[number].append(1000 * pushed.took_s)
                old = new
        hanging.settimeout(5)
        hanging.accept()[0].close()  # raises if node-1 has never connected
    result = {"hanging_ms": spread(took_ms[1]), "without_ms": spread(took_ms[2])}
    tell({**result, **machine()}, options.json, "\n".join(f"{name}: {figures}" for name, figures in result.items()))


if __name__ == "__main__":
    main()
