#!/usr/bin/env python3
"""Runs the program that ``CHROMIUM`` names, and hides the machine's network interfaces from it.

Whenever an interface gains or loses an address, Chromium fails the requests that are still
connecting, even to loopback (``ERR_NETWORK_CHANGED``). That happens each time another test starts
or stops a container. No option turns this off, but a Chromium that cannot open a routing socket
assumes that the network never changes.
"""

import ctypes
import errno
import os
import socket
import sys

ALLOW = 0x7FFF0000
FAIL_WITH_ERRNO = 0x00050000
EQUALS = 4


class Comparison(ctypes.Structure):
    """libseccomp's ``scmp_arg_cmp``."""

    _fields_ = (
        ("argument", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("value", ctypes.c_uint64),
        ("unused", ctypes.c_uint64),
    )


def refuse_routing_sockets(seccomp: ctypes.CDLL) -> None:
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    is_routing = (Comparison * 2)((0, EQUALS, socket.AF_NETLINK), (2, EQUALS, socket.NETLINK_ROUTE))
    call = seccomp.seccomp_syscall_resolve_name(b"socket")
    refusal = FAIL_WITH_ERRNO | errno.EAFNOSUPPORT
    failure = seccomp.seccomp_rule_add_array(rules, refusal, call, len(is_routing), is_routing)
    failure = failure or seccomp.seccomp_load(rules)
    if failure:
        raise OSError(-failure, os.strerror(-failure))


if __name__ == "__main__":
    try:
        refuse_routing_sockets(ctypes.CDLL("libseccomp.so.2"))
    except OSError as error:
        sys.stderr.write(f"Chromium will notice changes of the network: {error}\n")
    program = os.environ["CHROMIUM"]
    os.execv(program, [program, *sys.argv[1:]])
