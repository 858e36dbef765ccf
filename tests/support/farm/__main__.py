"""``python3 -m tests.support.farm CA_FILE URL…`` is ``optional_farm`` for another machine, which
needs only git and Python. It reads an admin's token, prints a line when jobs pass, and runs until
its input ends."""

import sys

from tests.support.farm import Client, optional_farm

if __name__ == "__main__":
    ca_file, *urls = sys.argv[1:]
    with optional_farm(Client(lambda: urls, input(), ca_file)):
        print("running", flush=True)  # noqa: T201
        sys.stdin.read()
