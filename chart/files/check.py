"""The program of ``helm test``.
It succeeds if a node that accepts pushes answers at each URL among its arguments."""

import ssl
import sys
import time
from http.client import HTTPException
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

PATIENCE_S = 120.0
"""This outlasts DNS caches, which may still have a pod's former address."""
PAUSE_S = 2.0
TIMEOUT_S = 5.0


def problem_at(url: str) -> str:
    tls = ssl.create_default_context()
    tls.load_verify_locations("/mnt/ca/ca.pem")
    try:
        build_opener(ProxyHandler({}), HTTPSHandler(context=tls)).open(
            f"{url}/readyz?role=write", timeout=TIMEOUT_S
        ).close()
    except (OSError, HTTPException) as error:
        return str(error)
    return ""


def main(urls: list[str]) -> int:
    give_up_at = time.monotonic() + PATIENCE_S
    failed = False
    for url in urls:
        while True:
            problem = problem_at(url)
            if not problem or time.monotonic() >= give_up_at:
                break
            time.sleep(PAUSE_S)
        sys.stdout.write(f"{url}: {problem or 'ready for pushes'}\n")
        failed = failed or bool(problem)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
