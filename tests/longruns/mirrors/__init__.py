"""Push mirrors on real nodes, against Gitea and a second cluster.

Only the nodes' ``HTTPS_PROXY`` can reach Gitea. The part ``history`` pushes while the sender is
killed and each target is away. Every write at a target must follow the order of the source's
history, and clones with git-lfs must end equal. Each other part causes one state, such as a
conflict or a rollback. ``push-mirror list`` and ``doctor`` must name that state, and the manual's
remedy must work.
"""
