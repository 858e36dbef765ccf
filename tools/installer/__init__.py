"""``make install`` and ``make rollback``. They run before any dependency is installed, so they use
only the standard library.

    releases     the folders in /opt/gitquorum, and which of them is active
    build        makes a release from the checkout
    launcher     the release's program, which checks that its Python still exists
    service      the node's systemd unit
    probe        asks a release whether it can run the node
    cluster      reads ``gitquorum status``, and waits for the cluster
    switch       the order of the steps

Each step looks at the machine instead of remembering what was done, so an interrupted run is
finished by running it again.
"""
