"""The implementation of the ``gitquorum`` command. ``node.__main__`` parses the command line and calls these modules.

    client       HTTP to a node
    output       progress on stderr, results on stdout, exit codes
    local/       the cluster on this machine
    drill/       kill, pause and cut off one node at a time while pushes go on

Everything here is synchronous: a command is a short-lived process of its own.
"""
