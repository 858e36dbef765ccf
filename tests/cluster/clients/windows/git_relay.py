"""The program ``git.exe`` under Wine, where Git for Windows is not to be had.
It has ``wine.GitServer`` run the command, and passes on its input, output and exit code."""

import json
import os
import socket
import sys
from contextlib import suppress
from threading import Thread


def send_input(connection: socket.socket) -> None:
    with suppress(OSError):
        while piece := os.read(0, 65536):
            connection.sendall(piece)
    with suppress(OSError):
        connection.shutdown(socket.SHUT_WR)


def main(port: int) -> None:
    connection = socket.create_connection(("127.0.0.1", port))
    call = {"arguments": sys.argv[1:], "folder": os.getcwd(), "environment": dict(os.environ)}
    connection.sendall(json.dumps(call).encode() + b"\n")
    Thread(target=send_input, args=(connection,), daemon=True).start()
    answers = connection.makefile("rb")
    while True:
        kind, number = answers.readline().split()
        if kind == b"exit":
            os._exit(int(number))
        stream = sys.stdout if kind == b"out" else sys.stderr
        stream.buffer.write(answers.read(int(number)))
        stream.flush()
