"""Apache Kafka 4 in KRaft mode: replicated logs of messages (https://kafka.apache.org).

    splitbrain run kafka

Every node is a broker and a controller in one JVM. All partitions of the one topic list their replicas in the same
order, so they fail over to the same broker. "The leader" is the leader of the first partition; it is not the active
controller.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.base.errors import PlanError
from splitbrain.harness import products as sb
from splitbrain.interfaces.clients import SLOW_REQUEST
from splitbrain.interfaces.product_protocol import Address
from splitbrain.interfaces.protocols import Cluster
from splitbrain.plan import Plan
from splitbrain.system_under_test.kafka_client import KafkaClient, add_topic, create_topics
from splitbrain.system_under_test.kafka_metadata import TOPIC, broker_id, fetch_metadata

PORTS = {"client": 9092, "controller": 9093, "peer": 9094}
"""Replication has a separate port, so that a fault can block it and leave the controllers connected."""
REPLICAS_S = 2.0
"""How long brokers get to create their replicas of a new topic. The controller responds before they have begun."""
LIBRARIES = "/opt/kafka/libs"
CLASS_ARCHIVE = "/opt/kafka/classes.jsa"
"""Speeds up the start of the JVM. Only our own image has it; elsewhere Java starts without."""
JAVA = (
    "java",
    # A JVM that lives for a minute gains nothing from the optimizing compiler or a concurrent collector.
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    # Kafka's own scripts request a heap of 1 GiB.
    "-Xms192m",
    "-Xmx384m",
)
CLASS_PATH = (f"{LIBRARIES}/*",)
CLUSTER_ID = "c3BsaXRicmFpbi1rYWZrYQ"
"""Any 16 bytes in Base64, as long as all nodes have the same. These are "splitbrain-kafka"."""
FORMAT_STORAGE = ("kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID, "--config")
LOGGING = """appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d %p %m%ex{3}%n
rootLogger=INFO, out
"""
"""Logs to stdout, with three lines of each stack trace. Log4j ends a shortened trace without a newline."""
SETTINGS = {
    "process.roles": "broker,controller",
    # The listeners are named after `PORTS`.
    "controller.listener.names": "CONTROLLER",
    "inter.broker.listener.name": "PEER",
    "listener.security.protocol.map": "CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT,PEER:PLAINTEXT",
    "auto.create.topics.enable": "false",  # the topic must get the settings of `create_topics`
    "auto.leader.rebalance.enable": "false",  # only faults move a leader
    "log.retention.ms": -1,  # keep every message, even when a clock jumps ahead
    # Notice failures within seconds, so that short faults cause failovers.
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 3000,
    "replica.lag.time.max.ms": 3000,
    "replica.socket.timeout.ms": 3000,
    "socket.connection.setup.timeout.ms": 2000,
    "socket.connection.setup.timeout.max.ms": 2000,
    "group.min.session.timeout.ms": 3000,
    "group.initial.rebalance.delay.ms": 0,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
    # A broker that finds no controller for this long exits.
    "initial.broker.registration.timeout.ms": 3_600_000,
    # Stay small, so that a machine can run several brokers.
    "num.network.threads": 1,
    "num.io.threads": 2,
    "log.cleaner.dedupe.buffer.size": 2 * 1024 * 1024,
    "log.index.size.max.bytes": 1024 * 1024,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}

OPTIONS = (
    sb.Option(
        name="acks",
        default="all",
        help="which replicas store a message before it is acknowledged; 1: only the leader",
        choices=("all", "1"),
    ),
    sb.Option(
        name="min_insync_replicas",
        default=2,
        help="with fewer replicas in sync, --acks all rejects messages",
        minimum=1,
    ),
    sb.Option(
        name="unclean_election",
        default=False,
        help="whether a replica that is not in sync may become the leader",
    ),
    sb.Option(
        name="idempotence",
        default=True,
        help="whether brokers deduplicate a producer's retries; off with --acks 1",
        applies=sb.when_option("acks", "all"),
    ),
    sb.Option(
        name="isolation",
        default="read-committed",
        help="what consumers see",
        choices=("read-committed", "read-uncommitted"),
    ),
)
LOG_LOSS_ANOMALIES = (
    "lost-write torn-transaction inconsistent-offsets poll-skip int-poll-skip nonmonotonic-poll int-nonmonotonic-poll"
    " nonmonotonic-send int-nonmonotonic-send duplicate aborted-read offset-goes-back group-skip processed-twice"
)
"""The anomalies that losing the tail of a log allows, including its offsets and transaction markers."""
GUARANTEES = sb.GuaranteeTable(
    {  # the safest value of each option comes first
        "acks": ("all", "1"),
        "unclean_election": (False, True),
        "idempotence": (True, False),
        "isolation": ("read-committed", "read-uncommitted"),
    },
    sb.AllowedViolation(
        guarantees="log-consistency",
        reason="the leader acknowledges messages that no other replica has",
        anomalies=LOG_LOSS_ANOMALIES,
        acks=["1"],
    ),
    sb.AllowedViolation(
        guarantees="log-consistency",
        reason="a replica that lacks messages may become the leader",
        anomalies=LOG_LOSS_ANOMALIES,
        unclean_election=[True],
    ),
    sb.AllowedViolation(
        guarantees="log-consistency",
        reason="a producer's retry appends its message again",
        anomalies="duplicate nonmonotonic-send int-nonmonotonic-send",
        idempotence=[False],
    ),
    sb.AllowedViolation(
        guarantees="log-consistency",
        reason="consumers see messages of aborted transactions",
        anomalies="aborted-read precommitted-read circular-read",
        isolation=["read-uncommitted"],
    ),
    sb.AllowedViolation(
        guarantees="log-consistency",
        reason="messages are acknowledged before they are on disk",
        faults="power",
        anomalies=LOG_LOSS_ANOMALIES,
    ),
    sb.AllowedViolation(
        guarantees="offset-consistency",
        reason="commits are acknowledged before they are on disk",
        faults="power",
    ),
    workloads=["kafka"],
    guarantees=["log-consistency", "offset-consistency"],
    durability="log-consistency",
)


def format_files(node: sb.Node, nodes: Sequence[sb.Node]) -> dict[str, str]:
    """Write the configuration files of `node`, in a cluster of these `nodes`."""
    listeners = [f"{name.upper()}://{node.host}:{node.ports[name]}" for name in PORTS]
    voters = [f"{broker_id(voter.name)}@{voter.host}:{voter.ports['controller']}" for voter in nodes]
    majority = len(nodes) // 2 + 1
    settings = {
        **SETTINGS,
        "node.id": broker_id(node.name),
        "log.dirs": f"{node.data}/kafka",
        "listeners": ",".join(listeners),
        "controller.quorum.voters": ",".join(voters),
        # Kafka's internal topics get a replica on every node, and need a majority of them.
        "offsets.topic.replication.factor": len(nodes),
        "transaction.state.log.replication.factor": len(nodes),
        "transaction.state.log.min.isr": majority,
        "min.insync.replicas": majority,  # for committed offsets; the tested topic has its own
    }
    return {
        "server.properties": "".join(f"{name}={value}\n" for name, value in settings.items()),
        "log4j2.properties": LOGGING,
    }


def build_recipe(version: str) -> sb.Recipe:
    """Build an image from Kafka's jars, with an archive of the classes that a broker loads when it starts."""
    jars = sb.maven(
        f"org.apache.kafka:kafka_2.13:{version}",
        "org.apache.logging.log4j:log4j-slf4j-impl:2.24.3",  # without a logger, a broker is silent
        directory=LIBRARIES,
    )
    # The build does a trial start: it formats a single broker, runs it until it is up, and stops it. The JVM writes
    # the archive as it exits.
    java = " ".join([*JAVA, "-cp", *CLASS_PATH, "-Dlog4j2.configurationFile=log4j2.properties"])
    warm_up = f"""COPY *.properties /tmp/rehearsal/
RUN set -ef; cd /tmp/rehearsal; {java} {" ".join(FORMAT_STORAGE)} server.properties; \\
    timeout 600 {java} -XX:ArchiveClassesAtExit={CLASS_ARCHIVE} kafka.Kafka server.properties >log 2>&1 & \\
    until grep -qs 'Kafka Server started' log; do kill -0 $! || {{ tail log; exit 1; }}; sleep 0.2; done; \\
    kill $!; wait; rm -r /tmp/rehearsal
"""
    broker = Address(name="n1", host="127.0.0.1", ports=PORTS, data="/tmp/rehearsal")  # noqa: S108 (inside the build)
    files = {name: text.encode() for name, text in format_files(broker, [broker]).items()}
    return dataclasses.replace(jars, dockerfile=jars.dockerfile + warm_up, files=files)


class Kafka(sb.System):
    """A Kafka cluster. It belongs to no family, so it has its own client: `kafka_client.py`."""

    name = "kafka"
    why_no_proxy = "its clients connect to addresses that the servers advertise"
    summary = "replicated logs of messages, in KRaft mode"
    version = "4.1.0"
    image = "apache/kafka:{version}"
    versions = {"4.1.0": build_recipe("4.1.0")}
    executables = ["java", f"{LIBRARIES}/kafka_*.jar"]

    ports = PORTS
    internal_ports = ("peer", "controller")
    lifecycle = sb.Lifecycle(
        start_s=180,
        elect_s=8,
        recover_s=120,
        are_estimates=True,
        crash_log=r"Encountered fatal fault|Exiting Kafka due to fatal exception|OutOfMemoryError",
    )
    defaults = {
        "workload": "kafka",
        "rate": 50.0,
        # A failover and a restart each take seconds, so the usual faults would keep the cluster down.
        "target": "leader",
        "interval_s": 10.0,
        "duration_s": 12.0,  # clients need up to nine seconds to leave an isolated leader
        "op_timeout_s": 6.0,  # lets a producer's retries reach the next leader
    }
    events = {
        "elected": rf"Leader {TOPIC}-0 .*starts at leader epoch (?P<generation>\d+)",
        "following": rf"Follower {TOPIC}-0 starts at leader epoch (?P<generation>\d+)",
        "up": "Kafka Server started",
    }

    options: tuple[sb.Option, ...] = OPTIONS
    operations = frozenset(
        {"send", "txn", "poll", "assign", "subscribe", "drain", "commit", "committed", sb.LARGE_VALUE, SLOW_REQUEST}
    )
    value_bytes_max = 900_000  # a message may have 1,000,000 bytes, with its headers
    hunt_options = {
        "acks": ("all", "1"),
        "idempotence": (True, False),
        "isolation": ("read-committed", "read-uncommitted"),
        "unclean_election": (False, True),
    }
    guarantees = GUARANTEES

    def release_recipe(self, version: str) -> sb.Recipe | None:
        return build_recipe(version)

    def check_plan(self, plan: Plan) -> None:
        """Reject options that contradict each other. `transactions` is an option of the workload."""
        defaults = {option.name: option.default for option in self.options}
        options = defaults | plan.options
        is_idempotent = options["acks"] == "all" and options["idempotence"]
        if options.get("transactions") and not is_idempotent:
            raise PlanError("Kafka's transactions need --acks all and --idempotence true.")
        replicas = int(options["min_insync_replicas"])
        if replicas > plan.nodes:
            raise PlanError(f"--min-insync-replicas {replicas} needs at least as many nodes, not {plan.nodes}.")

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        class_path = self.custom_build.class_path if self.custom_build else CLASS_PATH
        java = [
            *JAVA,
            "-cp",
            ":".join(class_path),
            f"-XX:SharedArchiveFile={CLASS_ARCHIVE}",
            "-XX:-UsePerfData",  # no statistics file in /tmp
            "-Dorg.apache.kafka.automatic.config.providers=none",  # a client's settings cannot quote files
            f"-Dlog4j2.configurationFile={node.files}/log4j2.properties",
        ]
        properties = f"{node.files}/server.properties"
        before = []
        if not node.has_data:  # a broker rejects a directory that was not formatted
            before.append([*java, *FORMAT_STORAGE, properties])
            before.append(["sync", "-f", node.data])  # the tool syncs nothing, but operators run it long before
        return sb.Start(
            command=[*java, "kafka.Kafka", properties],
            files=format_files(node, cluster.nodes),
            before=before,
        )

    async def status(self, node: sb.Node) -> sb.Status:
        brokers, partitions = await fetch_metadata(node)
        not_ready_reason = ""
        if not partitions and node.members.formed:  # `prepare` has created it
            not_ready_reason = "it does not have the topic"
        elif brokers != len(node.members.nodes):
            not_ready_reason = f"it knows only {brokers} of the brokers"
        elif any(len(partition.in_sync) < brokers for partition in partitions.values()):
            not_ready_reason = "not all replicas are in sync"

        if not partitions:
            return sb.Status(is_leader=False, not_ready_reason=not_ready_reason)
        first = partitions[0]
        return sb.Status(
            is_leader=first.leader == broker_id(node.name), term=first.generation, not_ready_reason=not_ready_reason
        )

    async def identity(self, cluster: Cluster) -> dict[str, str]:
        """Add the version if the image reveals it. Kafka's protocol has no request for it."""
        identity = await super().identity(cluster)
        image = identity.get("image", "")
        is_official = image == self.image.format(version=self.version)
        is_ours = image.startswith(f"splitbrain-{self.name}:")
        if (is_official or is_ours) and not self.custom_build:
            identity["version"] = self.version
        return identity

    def explain_statuses(self, statuses: Mapping[str, sb.Status]) -> str:
        """Do not require a leader: there is none before the topic exists, and in-sync replicas have one."""
        problems = [
            f"{name}: {status.not_ready_reason}" for name, status in statuses.items() if status.not_ready_reason
        ]
        return "; ".join(problems)

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Create the topic, with a replica on every node."""
        replicas = [broker_id(node.name) for node in cluster.nodes]
        create_topics(cluster, replicas, options)

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> KafkaClient:
        return KafkaClient(self.members_of(cluster), options, seed)

    async def add_topic(self, cluster: sb.Members, node: sb.Node) -> str:
        """Create a topic that no client uses, with a replica on every node."""
        name = await asyncio.to_thread(add_topic, cluster, f"spare-{node.name}")
        await asyncio.sleep(REPLICAS_S)
        return f"created {name}"


SYSTEM = Kafka()
ADD_TOPIC = sb.product_fault(
    product="kafka",
    summary="an additional topic is created for each node",
    inject=Kafka.add_topic,
    target="all",  # every broker creates a replica, so all are in this phase
    is_maintenance=True,
    real_event="An operator runs `kafka-topics.sh --create`.",
)
