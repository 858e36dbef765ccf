"""End-to-end checks on a real cluster in two regions, linked by ``gitquorum up --regions``.
Each check has one file."""
