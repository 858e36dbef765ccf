"""Opens listening sockets.
The address ``::`` means all addresses of both families, on every port of a node."""

import socket

ALL = "::"
ALL_IPV4 = "0.0.0.0"


def open_listener(host: str, port: int, backlog: int | None = None) -> socket.socket:
    """Returns a listening TCP socket.
    A name that has addresses of both families gets IPv4. Raises ``OSError``."""
    if host == ALL and socket.has_dualstack_ipv6():
        return socket.create_server(
            (ALL, port), family=socket.AF_INET6, backlog=backlog, dualstack_ipv6=True
        )
    found = socket.getaddrinfo(
        ALL_IPV4 if host in (ALL, "") else host, port, type=socket.SOCK_STREAM
    )
    family, *_, address = min(found, key=lambda each: each[0] != socket.AF_INET)
    return socket.create_server(address, family=family, backlog=backlog)
