"""The options and output of ``gitquorum backup`` and ``restore``. ``node.cli.backup`` does the
work."""
