"""The claims, in the order of the page.
The sizes are chosen so that all proofs take about four hours on two cores."""

from tests.proofs.proof import Proof

_SCHEDULES = (r"^(\d+) schedules from seed",)
_WRITES = r"^acknowledged +(\d+)"
_READS = r"^reads +(\d+)"
_NEMESIS_RESULT = (
    "No violation in {} acknowledged writes and {} reads. "
    "{} pushes were undone while a copy was bound for an isolated node. "
    "All {} requests that no fault excused succeeded"
)
_NEMESIS_FIGURES = (_WRITES, _READS, r"^repeats undone +(\d+)", r"^had to succeed +(\d+)")
_PASSED = r"\b(\d+) passed(?:, \d+ deselected)? in "
_ALONE = "longruns.nemesis.standalone"
_FARM = "GITQUORUM_TEST_FARM=1.2"

PROTOCOL = [
    Proof(
        "simulation",
        "It is safe under random faults",
        "simulation --schedules 2500 --workers 1",
        2.5,
        "No violation or unjustified refusal in {} schedules",
        _SCHEDULES,
    ),
    Proof(
        "handovers",
        "Handovers are safe",
        "simulation --handovers --schedules 1000 --workers 1",
        1,
        "No violation in {} schedules",
        _SCHEDULES,
    ),
    Proof(
        "bounded-reads",
        "Bounded reads keep their bound, with faulty clocks",
        "simulation --regions --schedules 500 --workers 1",
        1.5,
        "No violation in {} schedules",
        _SCHEDULES,
    ),
    Proof(
        "exhaustive",
        "Every interleaving is safe, within bounds",
        "simulation.exhaustive --seconds 2700 --workers 1",
        45,
        "No violation. {} bounds were explored completely, and the other {} to a limited depth",
        (r"^\| \S+ \| complete ", r"^\| \S+ \| incomplete"),
    ),
    Proof(
        "founding",
        "Founding and rejoining are safe",
        "simulation.exhaustive.founding",
        3,
        "No violation in {} complete bounds, with {} states",
        (r": complete, ", r"complete, ([\d,]+) states"),
    ),
    Proof(
        "conversions",
        "No cluster is finalized by accident",
        "simulation.exhaustive.conversions",
        1,
        "No violation in {} complete bounds, with {} states",
        (r": complete, ", r"complete, ([\d,]+) states"),
    ),
    Proof(
        "labels",
        "No push commits after a reader has seen the repository deleted",
        "simulation.exhaustive.labels",
        1,
        "No violation in {} complete bounds, with {} states",
        (r": complete, ", r"complete, ([\d,]+) states"),
    ),
    Proof(
        "reconciliation",
        "Outposts converge, and lose no commit",
        "simulation.outposts",
        1,
        "No violation under {} policies, with one outpost and three moves",
        (r": no violation",),
    ),
    Proof(
        "planted",
        "The checks can fail",
        "simulation.planted --record --workers 1",
        0.5,
        "All {} planted bugs were found",
        (r"^(\d+) of \d+ found",),
    ),
]

FAULTS = [
    Proof(
        "nemesis",
        "Real clusters lose nothing, write no push twice, and refuse nothing for slow disks",
        "longruns.nemesis --pace 5 --minutes 15",
        18,
        _NEMESIS_RESULT,
        _NEMESIS_FIGURES,
    ),
    Proof(
        "no-broker",
        "That holds without a broker",
        "longruns.nemesis --no-broker --pace 5 --minutes 15",
        18,
        _NEMESIS_RESULT,
        _NEMESIS_FIGURES,
    ),
    Proof(
        "placement",
        "That holds while members and names change",
        "longruns.nemesis --placement --pace 8 --ssh-users 1 --git-users 2 --minutes 4 "
        "--faults kill,kill-owner,pause,wipe,isolate,slow-disks,add,drain,remove,drop-answer",
        8,
        "No violation in {} acknowledged writes, {} handovers and {} delegations",
        (_WRITES, r"^handovers +(\d+)", r"^delegated +(\d+)"),
    ),
    Proof(
        "grants",
        "Grants and revocations hold",
        "longruns.nemesis --grants --pace 5 --faults kill,pause,isolate,one-way,wipe --minutes 2",
        4,
        "No violation in {} changes of rights",
        (r"^grants .*'changes committed': (\d+)",),
    ),
    Proof(
        "reviews",
        "No review, intent or mail is lost, no merge passes a veto, and only what has passed lands",
        f'make test-nemesis MINUTES=15 ARGS="--pulls --pace 5" {_FARM}',
        18,
        "No violation in {} acknowledged reviews and {} merges. A veto stopped {} more. "
        "Of {} acknowledged intents, {} landed, and the others ended with a reason. "
        "All {} mails arrived, through {} outages of the mail server",
        (
            r"^pulls .*'acknowledged reviews': (\d+)",
            r"^pulls .*'merged': (\d+)",
            r"^pulls .*'merges stopped by a veto': (\d+)",
            r"^pulls .*'intents acknowledged': (\d+)",
            r"^pulls .*'intents landed': (\d+)",
            r"^pulls .*'mails': (\d+)",
            r"^pulls .*'outages of the mail server': (\d+)",
        ),
    ),
    Proof(
        "second-region",
        "A second region loses nothing",
        "longruns.nemesis --outposts --pace 6 --faults "
        "kill,pause,cut-region,cut-region-one-way,kill-region --minutes 3",
        6,
        "No violation in {} acknowledged writes and {} reads",
        (_WRITES, _READS),
    ),
    Proof(
        "regions",
        "Far reads keep their promises, recovery names what is lost, and outposts lose no commit",
        "longruns.regions --broker direct --pairs 1000 --clients 12 --reads 50 "
        "--cut-seconds 20 --cuts 3",
        7,
        "All {} parts found no violation",
        (r"^  ok$",),
    ),
    Proof(
        "broker",
        "Pushes survive broker failures",
        'make bench-broker_faults ARGS="--rounds 1"',
        3,
        "None of {} was refused or lost",
        (r" x \d+: (\d+) pushes",),
        cores=0.5,
    ),
    Proof(
        "network",
        "An imperfect network delays requests, and does not fail them",
        "make test-network",
        7,
        "In {} cases, {} requests succeeded. "
        "The other {} met a long outage, a lost voter or an unready node",
        (
            r"^in all: (\d+) cases passed",
            r"^in all: .* (\d+) requests succeeded",
            r"^in all: .* and (\d+) failed",
        ),
        cores=2,  # it checks how soon requests are refused
    ),
    Proof(
        "counter",
        "REST commits count once",
        "longruns.clients.counter --kills 5",
        2,
        "The counter equaled its {} increments",
        (r"'value': (\d+)",),
    ),
    Proof(
        "unknowns",
        "Unknown outcomes resolve after a lost disk",
        f"{_ALONE}.unknowns --count 20 --together 3",
        3,
        "The last round brought the count to {}, and all resolved correctly",
        (r'"unknown": (\d+)',),
        cores=0.5,
    ),
    Proof(
        "revocations",
        "Revocation takes at most 10 s",
        f"{_ALONE}.revocations --count 200",
        3,
        "None of {} tokens was accepted later",
        (r'"revoked": (\d+)',),
        cores=0.5,
    ),
    Proof(
        "uploads",
        "Uploads are durable",
        f"{_ALONE}.uploads --uploads 80 --mb 20",
        2,
        "Every node served all {} files, including the small ones sent between the uploads",
        (r'"acknowledged": (\d+)',),
    ),
    Proof(
        "bucket",
        "That holds with a faulty bucket",
        f"{_ALONE}.uploads --uploads 200 --mb 10 --bucket",
        2,
        "Every node served all {} files, including the small ones",
        (r'"acknowledged": (\d+)',),
    ),
    Proof(
        "transfers",
        "A transfer is exact or fails visibly, and leaves nothing open",
        "longruns.transfers",
        4,
        "{} were exact, and {} failed as intended. With a file of 4 GiB, a node used {} MB",
        (r"(\d+) exact", r"(\d+) failed visibly", r"with 4096 MiB: (\d+) MB"),
        cores=2,
    ),
    Proof(
        "hooks",
        "Webhooks are complete",
        f"{_ALONE}.hooks --pushes 300 --repositories 20 --kills 3 --away 20",
        2,
        "An unreliable receiver reconstructed {} pushes, and saw no private repository",
        (r'"acknowledged": (\d+)',),
    ),
    Proof(
        "mirrors",
        "Push mirrors lose nothing, and move no ref back",
        f"make test-mirrors {_FARM}",
        12,
        "Gitea and a second cluster ended equal after {} pushes and {} kills, with all {} writes "
        "in order. All {} further cases ended as the manual says",
        (
            r"^in all: (\d+) pushes",
            r"^in all: .* (\d+) kills",
            r"^in all: .* (\d+) writes",
            r"^in all: .* (\d+) further cases",
        ),
    ),
]

STORAGE = [
    Proof(
        "stored-data",
        "Stored data matches what users were told",
        "stateful --only data --minutes 5 --seed 1",
        7,
        "No finding in {} steps",
        (r"^ *([\d,]+) \(steps\)",),
    ),
    Proof(
        "rights",
        "Rights match their model",
        "stateful --only rights --minutes 20 --seed 1",
        21,
        "No finding in {} steps",
        (r"^ *([\d,]+) \(steps\)",),
    ),
    Proof(
        "merges",
        "Only what a second person has approved reaches a protected branch, also automatically",
        "stateful.pulls --minutes 8 --seed 1",
        12,
        "No violation in {} steps, which covered every situation of the model",
        (r"^(\d+) steps without a violation",),
    ),
    Proof(
        "crash-points",
        "Every operation survives a fault at any step",
        "longruns.crash.steps --share 0/40",
        13,
        "No violation at a sample of {} points",
        (r" (\d+) points ",),
    ),
    Proof(
        "power-cuts",
        "Power cuts lose nothing",
        "longruns.crash.powercut --cuts 100",
        2,
        "All {} acknowledged writes survived",
        (r"(\d+) × ",),
    ),
    Proof(
        "killed",
        "All nodes can crash together",
        "longruns.crash.killed",
        2,
        "All {} pushes survived",
        (r'"acknowledged": (\d+)',),
    ),
    Proof(
        "flips",
        "Corruption is detected",
        "longruns.repair.flips --count 20",
        4,
        "All {} harmful flips led to a repair or a rejoin",
        (r'"mattered": (\d+)',),
    ),
    Proof(
        "damages",
        "Damage is repaired under load",
        "longruns.repair.damages --count 40",
        3,
        "None of {} damages remained",
        (r'^  "damages": (\d+)',),
    ),
    Proof(
        "hostile",
        "Clients cannot provoke repairs",
        "longruns.repair.hostile --count 2000",
        2,
        "No repair after {} bad requests",
        (r'"requests": (\d+)',),
    ),
    Proof(
        "maintenance",
        "Maintenance does not break readers",
        f"{_ALONE}.busy_day --pushes 1000 --readers 4 --kill-every 40 --sweep-every 20 "
        "--keep 20 --quiet 10",
        4,
        "No clone or fetch missed an object during {} pushes",
        (r'"acknowledged": (\d+)',),
    ),
    Proof(
        "size",
        "Large pushes need little memory",
        "make test-slow TESTS=tests/cluster/clients/test_size.py",
        5,
        "Files of up to 256 MiB were pushed, repaired and cloned",
    ),
    Proof(
        "large-move",
        "Large repositories can be imported, collected and restored",
        'make bench-large_move ARGS="--mib 512 --refs 20000"',
        12,
        "Both clones equaled their sources",
    ),
]

OPERATIONS = [
    Proof(
        "upgrade",
        "Rolling upgrades lose nothing",
        f'make test-upgrade ARGS="--pause 3 --history 20000" {_FARM}',
        15,
        "All {} acknowledged pushes survived an upgrade from the previous release, a rollback "
        "and kills. A mirror and a backup schedule worked after every stage",
        (r'^\{"stage".*?"acknowledged": (\d+)',),
        cores=2,  # other work would starve its backups, which have a low priority
    ),
    Proof(
        "conversion",
        "The data of every release opens whole",
        "make test-slow TESTS=\"tests/compatibility/test_data.py -k 'stopped or converted'\"",
        7,
        "All {} recorded clusters of the nine releases kept their data, and accepted writes",
        (_PASSED,),
    ),
    Proof(
        "interrupted",
        "A conversion can be interrupted",
        'make test-all TESTS="tests/compatibility/test_journal_conversion.py '
        'tests/unit/migrations"',
        3,
        "A kill or a full disk at any write left the old journal or the new one. "
        "A crash at any write only delayed the list of repositories",
    ),
    Proof(
        "neighbors",
        "Busy readers hold up nobody else",
        'make bench-pulls ARGS="--only neighbors"',
        3,
        "Beside costly queries and a loop of edits, every push and merge succeeded, "
        "and their median times over all queries at most doubled",
        cores=2,  # it compares times
    ),
    Proof(
        "farm",
        "A cluster keeps its pace under a build farm",
        "make test-farm MINUTES=30",
        33,
        "No job failed while an operator worked. Then memory, descriptors and the time of a job "
        "stayed flat",
        cores=2,  # it compares times
    ),
    Proof(
        "hosts",
        "The deployment page works as printed",
        "make test-slow TESTS=tests/containers/test_hosts.py",
        20,
        "Hosts with systemd survived a kill. With RabbitMQ, "
        "upgrades and a rollback under load lost no push",
    ),
    Proof(
        "runbooks",
        "The worst runbooks work as printed",
        f"make test-slow TESTS=tests/containers/test_runbooks.py {_FARM}",
        8,
        "A dead machine, a lost majority and a total loss each ended with three copies and a push",
    ),
    Proof(
        "site-loss",
        "A backup in a bucket outlives the site",
        "make test-site-loss",
        14,
        "Under a build farm, another node finished a killed backup. No link of a rehearsal led to "
        "production. New hosts restored everything from SeaweedFS, with one secret",
    ),
    Proof(
        "accidents",
        "`doctor`'s advice repairs accidents",
        "make test-accidents SEEDS=100 REAL=2",
        12,
        "All {} seeds ended healthy, half of them on machines. Every lost push was announced first",
        (r"^(\d+) seeds in",),
    ),
    Proof(
        "pods",
        "Planned steps on Kubernetes fail no push",
        f"make test-pods {_FARM}",
        30,
        "With DNS caches of 30 and 60 s, none failed in a planned step, and none of {} was lost. "
        "Scheduled backups went on without the pod that had run them",
        (r"in all: (\d+) acknowledged",),
    ),
    Proof(
        "chart",
        "The Helm chart is valid, and upgrades safely",
        "make test-chart",
        4,
        "Both parts passed",
        cores=0.5,
    ),
    Proof(
        "proxies",
        "Proxies do not falsify results",
        "make test-proxies",
        8,
        "git never reported the opposite, in {} pushes. With the manual's settings, "
        "restarts failed none",
        (r": (\d+) written",),
    ),
    Proof(
        "mesh",
        "A cluster works behind Istio's proxy",
        "make test-slow TESTS=tests/longruns/mesh",
        3,
        "In {} configurations, a kill lost no push, and a rolling restart failed no request",
        (_PASSED,),
    ),
    Proof(
        "migration",
        "An organization moves whole",
        "make test-slow TESTS=tests/cluster/clients/test_migration.py "
        "GITQUORUM_TEST_REPOSITORIES=5",
        4,
        "From Gitea, repositories, wikis and releases arrived and were updated",
    ),
    Proof(
        "journal",
        "The journal's migration can be interrupted",
        "compatibility.migration.steps 4",
        2,
        "Nothing was lost after {} kills and {} full disks",
        (r"'kill': (\d+)", r"'full': (\d+)"),
    ),
    Proof(
        "alerts",
        "Alerts arrive",
        "observability.wake --times 5 --one-in 3",
        5,
        "Each fault raised exactly the expected alerts, with shortened delays",
        cores=0.5,
    ),
    Proof(
        "tx-show",
        "`tx show` names the cause",
        "longruns.slow_pushes --pushes 5",
        2,
        "It did for all {} slow pushes",
        (r'"named": (\d+)',),
        cores=2,  # other work would add delays as long as those that it injects
    ),
    Proof(
        "private-names",
        "Private names do not leak, also in links and mails",
        "longruns.private_pages 500",
        8,
        "None in {} responses. Small timing differences cannot be excluded",
        (r"^(\d+) answers of",),
    ),
    Proof(
        "diffs",
        "Diffs match git's",
        "integration.workers.pairs --count 300",
        6,
        "All {} that fit on a page were equal",
        (r"'equal': (\d+)",),
    ),
    Proof(
        "seaweedfs",
        "git-lfs and backups work with a real bucket",
        "make test-seaweedfs",
        1.5,
        "They did with SeaweedFS, and the stock `age` decrypted a backup's file",
        cores=0.5,
    ),
    Proof(
        "ci",
        "The manual's recipes for CI work",
        "make test-slow TESTS=tests/cluster/clients/test_ci.py",
        3,
        "With a node killed, Buildbot let only green commits and pull requests reach `main`. "
        "It also built the merge queue's candidates. GoReleaser published a release",
    ),
    Proof(
        "browser-review",
        "A review in the browser outlasts a node",
        "make test-slow TESTS=tests/browser/test_review_story.py",
        2,
        "In Chromium, three accounts took a change from a veto to its merge. axe found nothing",
    ),
    Proof(
        "merge-queue",
        "The merge queue builds each pull request once",
        "make bench-merge_queue",
        1,
        "Ten pull requests landed with {} builds, within 20 s",
        (r"^builds for 10 pull requests +(\d+)\.",),
        cores=2,  # it checks how soon they land
    ),
    Proof(
        "code-owners",
        "An author cannot avoid a code owner",
        'make test-all TESTS="tests/unit/records/pulls/test_code_owners.py '
        'tests/integration/api/github/test_code_owners.py"',
        1.5,
        "Each path waited for an owner. "
        "Random files gave the same owners as in an independent implementation",
    ),
    Proof(
        "mail",
        "Each person gets exactly the intended mails",
        "make test-slow TESTS=tests/cluster/clients/test_mailpit.py",
        1.5,
        "They did in Mailpit, over TLS, from the request for a review to the merge",
    ),
    Proof(
        "gh",
        "`gh pr` works unchanged",
        "make test-slow TESTS=tests/integration/api/github/test_gh_pr.py",
        2,
        "The current gh opened, reviewed, merged and queued pull requests, "
        "also through a node without a copy",
    ),
    Proof(
        "renovate",
        "Renovate works unchanged",
        "make test-slow TESTS=tests/cluster/clients/test_renovate.py",
        4,
        "It opened, updated, queued, closed and reopened its pull requests",
    ),
    Proof(
        "opentofu",
        "OpenTofu manages settings and rules",
        "make test-slow TESTS=tests/cluster/clients/test_terraform.py",
        2,
        "It set autolinks and a rule with code owners, and its second plan was empty",
    ),
    Proof(
        "octokit",
        "GitHub's JavaScript client works",
        "make test-octokit",
        1,
        "All its calls succeeded",
        cores=0.5,
    ),
]

TABLES = {"protocol": PROTOCOL, "faults": FAULTS, "storage": STORAGE, "operations": OPERATIONS}
PROOFS = {proof.name: proof for table in TABLES.values() for proof in table}
