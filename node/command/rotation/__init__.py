"""``gitquorum ca | hook | ssh rotate``: replaces a key that all nodes share, while the cluster runs."""
