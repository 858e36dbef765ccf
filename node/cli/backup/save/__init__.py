"""Makes a backup, and finds what earlier backups have that the cluster has lost."""
