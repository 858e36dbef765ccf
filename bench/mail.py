"""Times mail among 500 accounts and 1,000 open pull requests: ``python -m bench.mail``. It exits
with 1 if a mail takes over 5 s, or if a mail arrives that no call has caused.

A mail is timed from the start of the call that causes it until a server on loopback has it. Each
call concerns another pull request, and follows the previous mail at once, so it always meets the
pause between a repository's deliveries. With ``--pushes``, the same cluster is also built without
mail, and their pushes are compared.
"""

import argparse
import json
import signal
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.pulls.figures import ratio
from bench.pulls.nodes import await_idle
from bench.pulls.servers import Source
from bench.rounds import measure
from bench.teamwork import PATIENCE_S, RATIO_MAX, RECORDS_AT_ONCE, Office, office
from node.records.pulls.records import OPEN_MAX
from tests.support.cluster.lab import machine, tell
from tests.support.fakes.mail import MailSink
from tests.support.waiting import wait

DELAY_S_MAX = 5.0
PUSHES = 300


def delays_s(here: Office, sink: MailSink, rounds: int) -> list[float]:
    """Alternates between a request for a review, and a comment that mentions somebody."""
    found = []
    for number in range(1, rounds + 1):
        person = here.people[(number + 5) % len(here.people)]
        began_at = time.monotonic()
        before = len(sink.mails)
        if number % 2:
            call = f"pulls/{number}/requested_reviewers", {"reviewers": [person]}
            told = 1
        else:
            call = f"issues/{number}/comments", {"body": f"What does @{person} think?"}
            told = 3  # the author and an earlier writer too
        here.repository.call("POST", *call)
        wait(partial(_has, sink, before + told), PATIENCE_S, "the mails have arrived", 0.005)
        found.append(sink.arrivals[-1] - began_at)
    return found


def _has(sink: MailSink, count: int) -> bool:
    return len(sink.mails) >= count


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--accounts", type=int, default=500)
    parser.add_argument("--open", type=int, default=OPEN_MAX, help="pull requests")
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--pushes", action="store_true")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if not (options.accounts > 5 and 0 < options.rounds <= options.open <= OPEN_MAX):
        parser.error(f"--accounts must exceed 5, and --open be from --rounds to {OPEN_MAX}")

    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    figures = []
    with ExitStack() as stack:
        source = Source(Path(stack.enter_context(tempfile.TemporaryDirectory())), options.open)
        sink = stack.enter_context(MailSink())
        here = stack.enter_context(office(source, options.accounts, sink.environment))
        for at in range(0, options.accounts, RECORDS_AT_ONCE):
            names = here.people[at : at + RECORDS_AT_ONCE]
            here.edit({name: {"email": f"{name}@example.org"} for name in names})
        await_idle(here.cluster)
        delays = delays_s(here, sink, options.rounds)
        unexpected = len(sink.mails) - options.rounds - 2 * (options.rounds // 2)
        if options.pushes:
            without = stack.enter_context(office(source, options.accounts, {}))
            await_idle(without.cluster)
            seconds = measure({each: each.pushes() for each in (here, without)}, PUSHES)
            times_ms = (1000 * statistics.median(seconds[each]) for each in (here, without))
            figures.append(ratio("a push with mail on", *times_ms, RATIO_MAX))

    facts = {
        "median_s": round(statistics.median(delays), 2),
        "longest_s": round(max(delays), 2),
        "unexpected_mails": unexpected,
        "accounts": options.accounts,
        "open": options.open,
        **machine(),
    }
    result = {"figures": [each._asdict() for each in figures], **facts}
    tell(result, options.json, "\n".join([*map(str, figures), json.dumps(facts)]))
    is_met = max(delays) <= DELAY_S_MAX and not unexpected
    return 0 if is_met and all(each.is_met for each in figures) else 1


if __name__ == "__main__":
    sys.exit(main())
