"""The commands of ``gitquorum``, each declared by the function that implements it.

    commands     the table of all commands, with the function of each
    help         how a command and its options are described
    options      the options that many commands share
    output       progress on stderr, results on stdout

They reach a cluster through ``node.cli.client``, and leave larger jobs to ``node.cli.deploy``,
``node.cli.diagnose``, ``node.cli.backup``, ``node.cli.importing`` and ``node.cli.exporting``.
Everything here is synchronous: a command is a short-lived process of its own.
"""
