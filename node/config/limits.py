"""The limits of requests and of git's processes."""

from pydantic import (
    Field,
)

from node.config.section import Positive, Section


class LimitSettings(Section, title="Limits"):
    body_timeout_s: Positive = Field(
        default=30.0,
        description=(
            "The node disconnects a client that sends nothing of its request body for this long."
        ),
    )
    idle_timeout_s: float = Field(
        # Load balancers keep theirs for 60 s (AWS, nginx), 90 s (Traefik), 240 s (Azure) or 600 s
        # (Google).
        default=620.0,
        ge=15,  # peers keep theirs for 12 s
        le=86_400,
        description="How long an idle connection stays open. Exceed your load balancer's value.",
    )
    pack_bytes_max: int = Field(default=2 * 1024**3, ge=1024, description="Largest pack of a push.")
    json_bytes_max: int = Field(
        default=64 * 1024, ge=1024, description="Largest JSON request body."
    )
    push_commands_bytes_max: int = Field(
        default=4 * 1024**2, ge=4096, description="Largest list of ref updates of a push."
    )
    fetch_request_bytes_max: int = Field(
        default=32 * 1024**2, ge=4096, description="Largest want/have list of a fetch."
    )
    gzip_ratio_max: int = Field(
        default=200, ge=2, description="Largest compression ratio of a request body."
    )
    connections_max: int = Field(
        default=512,
        ge=8,
        description="Maximum concurrent client connections. Further ones get 503.",
    )
    cores: int = Field(
        default=0,
        ge=0,
        le=4096,
        description=(
            "Cores from which the node derives its limits (docs/run/deploy.md#a-larger-machine). "
            "0: those that the process may use."
        ),
    )
    memory_bytes: int = Field(
        default=0,
        ge=0,
        description=(
            "Memory from which the node derives its limits and caches. "
            "0: this node's share of the machine or container."
        ),
    )
    pushes_max: int = Field(
        default=0,
        ge=0,
        description=(
            "Packs received or indexed at once. Others wait, then get 503. "
            "0: one for each core, and at least 8."
        ),
    )
    fetches_max: int = Field(
        default=0,
        ge=0,
        description=(
            "Concurrent git upload-pack processes. Further fetches wait. "
            "0: two for each core, and at least 16."
        ),
    )
    writes_max: int = Field(
        default=128,
        ge=1,
        description="Concurrent pushes, creations and deletions. Further ones wait.",
    )
    repository_writes_max: int = Field(
        default=64, ge=1, description="Like writes_max, for one repository."
    )
    writes_waiting_max: int = Field(
        default=256,
        ge=1,
        description=(
            "Writes that may wait, at most half of them for one repository. Further ones get 503."
        ),
    )
    reads_max: int = Field(
        default=256,
        ge=1,
        description=(
            "Concurrent reads that query other nodes or wait for a version. Further ones wait."
        ),
    )
    repository_reads_max: int = Field(
        default=128, ge=1, description="Like reads_max, for one repository."
    )
    reads_waiting_max: int = Field(
        default=1024,
        ge=1,
        description=(
            "Reads that may wait, at most half of them for one repository. Further ones get 503."
        ),
    )
    client_requests_per_s: int = Field(
        default=1000,
        ge=0,
        description=(
            "Rate limit per account, repository token or address, "
            "with bursts of ten seconds' worth. Excess requests get 429. 0: no limit."
        ),
    )
    turn_wait_s: Positive = Field(
        default=5.0,
        description=(
            "How long a queued read or write waits if the queue stands still and most "
            "voters are silent."
        ),
    )
    git_memory_bytes_max: int = Field(
        default=1536 * 1024**2,
        ge=64 * 1024**2,
        description=(
            "Memory that one git process may allocate, not counting mapped files. A push that "
            "changes a large file needs twice the size of the file, plus the size of the change. "
            "Maintenance may use about 560 bytes more for each object."
        ),
    )
    git_memory_together_bytes_max: int = Field(
        default=0,
        ge=0,
        description=(
            "Total memory for the git processes of pushes and fetches. Above it, "
            "the largest is killed. 0: half of memory_bytes, or of the machine or container."
        ),
    )
    git_cpu_s_max: int = Field(
        default=600,
        ge=1,
        description=(
            "CPU time that one git process may use. "
            "Maintenance gets 10 s more for each MB of packs."
        ),
    )
    inflated_bytes_max: int = Field(
        default=4 * 1024**3,
        ge=1024**2,
        description=(
            "Largest uncompressed object in a pack; in an upload of up to 64 KiB, "
            "largest sum of all objects."
        ),
    )
    free_bytes_min: int = Field(
        default=256 * 1024**2,
        ge=0,
        description="Free disk space below which the node refuses pushes and votes no.",
    )
