"""How long sealing and opening small prepares takes: alone, as for a lone push, and many in one envelope, as in a crowd.

Run: python -m bench.codec
"""

import time
from statistics import median

from node.protocol.ids import NodeId
from tests.kit.broker_samples import codec, keyrings, prepare, tag_all

ROUNDS, TIMES = 15, 320
TARGET_MS = 0.4


def main() -> None:
    """Prints medians over rounds, for each prepare; the target is for both together."""
    one, two = NodeId("node-1"), NodeId("node-2")
    rings = keyrings(one, two)
    sender, receiver = codec(one, rings), codec(two, rings)
    for count in (1, 32):
        prepares = tag_all(*(prepare(txn=f"tx-{number}", pack_bytes=1024) for number in range(count)))
        sealing, opening = [], []
        for _ in range(ROUNDS):
            began = time.perf_counter()
            sealed = [envelope for _ in range(TIMES // count) for envelope in sender.seal_all(two, prepares)]
            middle = time.perf_counter()
            for envelope in sealed:
                receiver.open(envelope.data)
            sealing.append((middle - began) / TIMES * 1000)
            opening.append((time.perf_counter() - middle) / TIMES * 1000)
        total = median(sealing) + median(opening)
        print(  # noqa: T201
            f"{count} in {len(sealed[0].data)} bytes: seal {median(sealing):.3f} ms, open {median(opening):.3f} ms, "
            f"together {total:.3f} ms (target {TARGET_MS} ms)"
        )


if __name__ == "__main__":
    main()
