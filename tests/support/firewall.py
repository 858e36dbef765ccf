"""Drops a loopback connection's packets silently, as a firewall does. It needs no privileges."""

import ctypes
import socket
import struct

SO_ATTACH_FILTER = 26
SO_DETACH_FILTER = 27
_DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))
"""A BPF program of one instruction: ``ret #0``."""


def forget(transport):
    """The kernel discards every packet for this end of the connection, and acknowledges none."""
    program = struct.pack("HP", 1, ctypes.addressof(_DROP_ALL))
    transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


def restore(transport):
    transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)
