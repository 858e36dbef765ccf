"""``gitquorum schedule-backup``, and the process in which a node runs a scheduled backup."""
