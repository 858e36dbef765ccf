"""``gitquorum ca rotate``, ``hook rotate`` and ``ssh rotate``: replace a shared key, while the
cluster runs."""
