"""Only ``ClusterClock`` tells a node the time.
Every other reader of the wall clock is listed here with its reason."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]

READS = re.compile(
    r"\btime\.time(_ns)?\b|\b(datetime|date)\.(now|utcnow|today)\b"
    r"|\btime\.(gmtime|localtime)\(\)|\btime\.strftime\([^,]*\)"
    r"|from time import .*\btime\b|\bown_ms\(\)|\bSystemClock\("
)

EXCEPTIONS = {
    "the source, and the report of this clock to peers and monitors": (
        "node/common/platform/system.py node/cluster/peers/clocks.py node/runtime/serve.py "
        "node/service/access/age.py node/service/cluster/peer_heartbeats.py "
        "node/runtime/telemetry/readings.py api/rest/operations/health.py"
    ),
    "display only": (
        "api/server/server.py api/web/frame.py api/web/streaming.py "
        "broker/codec.py node/common/logs.py "
        "node/service/health/machine.py node/service/workers/html/formatting.py "
        "node/cli/diagnose/audit/audit.py node/cli/backup/save/run.py "
        "node/cli/diagnose/doctor/machine.py "
        "node/cli/command/schedule/schedule.py node/storage/journal/tables/epochs.py"
    ),
    "the default date of a Git commit": (
        "node/service/workers/objects/builder.py node/cli/diagnose/selfcheck.py "
        "node/cli/diagnose/drill/load.py node/cli/diagnose/drill/push.py"
    ),
    "the expiry of another host's address, which is then asked for again": (
        "node/service/delivery/mirrors/lfs_batch.py"
    ),
    "a prediction of what a backup will displace, which this clock will also date": (
        "node/cli/command/schedule/job.py"
    ),
    "a unique name": (
        "node/storage/git/repair/rescue.py node/storage/journal/startup/recovery.py "
        "node/storage/reset.py node/cli/diagnose/drill/drill.py"
    ),
    "the age of a local file that holds no needed data": (
        "node/storage/git/packs/obsolete_packs.py node/storage/git/repair/cleanup.py"
    ),
    "a claim that a node checks against the cluster's time": (
        "node/cli/deploy/credential_store.py node/cli/deploy/join.py"
    ),
    "a comparison with the cluster's time": (
        "node/service/checks/clocks.py node/cli/diagnose/setup_checks.py"
    ),
    "TLS, where each end checks dates by its own clock": (
        "node/common/crypto/certificates.py node/common/crypto/tls.py "
        "node/cli/diagnose/doctor/settings.py "
        "node/cli/command/local/authority.py node/cli/command/setup/names.py"
    ),
    "the order of two clusters' takeovers, which share no clock": (
        "node/cli/backup/save/succession.py"
    ),
    "this machine's time zone": "node/cli/command/schedule/options.py",
    "the end of a first token, a year from now": "node/cli/importing/people/accounts.py",
    "a pause that another server requests": "node/cli/importing/hosts/api.py",
}


def test_product_code_reads_the_wall_clock_only_in_the_listed_files():
    files = (path for folder in ("api", "broker", "node") for path in (ROOT / folder).rglob("*.py"))
    readers = {str(path.relative_to(ROOT)) for path in files if READS.search(path.read_text())}
    assert readers == set(" ".join(EXCEPTIONS.values()).split()), (
        "use env.clock, or state why this clock may be wrong"
    )
