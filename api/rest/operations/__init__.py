"""The routes for operators: health, nodes, repair, recovery, backups and upgrades."""
