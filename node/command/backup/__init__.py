"""The options and output of ``gitquorum backup`` and ``restore``. ``node.backup`` does the work."""
