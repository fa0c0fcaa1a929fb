"""Apache Kafka 4 in KRaft mode: replicated logs of messages (https://kafka.apache.org). `splitbrain run --system kafka`

Every node is a broker and a controller in one JVM. All partitions of the one topic list their replicas in the same
order, so they fail over to the same broker. "The leader" is that of the first partition, not the active controller.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any

from splitbrain.harness import products as sb
from splitbrain.harness.base.errors import PlanError
from splitbrain.harness.interfaces.protocols import Cluster
from splitbrain.harness.plan import Plan
from splitbrain.system_under_test.kafka_client import KafkaClient, create_topics
from splitbrain.system_under_test.kafka_metadata import PORTS, TOPIC, ask_metadata, broker_id

LIBRARIES, CLASSES = "/opt/kafka/libs", "/opt/kafka/classes.jsa"
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms192m", "-Xmx384m", "-cp", f"{LIBRARIES}/*")
"""A JVM that lives for a minute gains nothing from the optimizing compiler or a concurrent collector."""
FORMAT = ("kafka.tools.StorageTool", "format", "--cluster-id", "c3BsaXRicmFpbi1rYWZrYQ", "--config")
LOGGING = """appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d %p %m%n%ex{3}
rootLogger=INFO, out
"""
SETTINGS = {
    "process.roles": "broker,controller",
    "controller.listener.names": "CONTROLLER",
    "inter.broker.listener.name": "PEER",
    "listener.security.protocol.map": "CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT,PEER:PLAINTEXT",
    "auto.create.topics.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "log.retention.ms": -1,
    # Notice failures within seconds, so that short faults cause fail-overs.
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
    # Stay small.
    "num.network.threads": 1,
    "num.io.threads": 2,
    "log.cleaner.dedupe.buffer.size": 2 << 20,
    "log.index.size.max.bytes": 1 << 20,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}


def configuration(name: str, hosts: Mapping[str, str], data: str) -> dict[str, str]:
    """The files of the node `name`, given the `hosts` of all nodes and its `data` folder."""
    voters = (f"{broker_id(voter)}@{host}:{PORTS['controller']}" for voter, host in hosts.items())
    settings = SETTINGS | {
        "node.id": broker_id(name),
        "log.dirs": f"{data}/kafka",
        "listeners": ",".join(f"{listener.upper()}://{hosts[name]}:{port}" for listener, port in PORTS.items()),
        "controller.quorum.voters": ",".join(voters),
        "offsets.topic.replication.factor": len(hosts),
        "transaction.state.log.replication.factor": len(hosts),
        "transaction.state.log.min.isr": len(hosts) // 2 + 1,
        "min.insync.replicas": len(hosts) // 2 + 1,  # for committed offsets; the tested topic has its own
    }
    properties = "".join(f"{setting}={value}\n" for setting, value in settings.items())
    return {"server.properties": properties, "log4j2.properties": LOGGING}


def recipe(version: str) -> sb.Recipe:
    """Kafka's jars, and an archive of the classes that a broker loaded in the build, which speeds up every start."""
    artifacts = f"org.apache.kafka:kafka_2.13:{version}", "org.apache.logging.log4j:log4j-slf4j-impl:2.24.3"
    jars = sb.maven(*artifacts, folder=LIBRARIES)
    java = " ".join([*JAVA, "-Dlog4j2.configurationFile=log4j2.properties"])
    rehearsal = f"""COPY *.properties /tmp/rehearsal/
RUN set -ef; cd /tmp/rehearsal; {java} {" ".join(FORMAT)} server.properties; \\
    timeout 600 {java} -XX:ArchiveClassesAtExit={CLASSES} kafka.Kafka server.properties >log 2>&1 & \\
    until grep -qs 'Kafka Server started' log; do kill -0 $! || {{ tail log; exit 1; }}; sleep 0.2; done; \\
    kill $!; wait; rm -r /tmp/rehearsal
"""
    alone = configuration("n1", {"n1": "127.0.0.1"}, "/tmp/rehearsal")  # noqa: S108 - inside the build
    files = {name: text.encode() for name, text in alone.items()}
    return dataclasses.replace(jars, dockerfile=jars.dockerfile + rehearsal, files=files)


class Kafka(sb.System):
    summary = "replicated logs of messages, in KRaft mode"
    name, version, image = "kafka", "4.1.0", "apache/kafka:{version}"
    versions = {version: recipe(version)}
    ports, patience = PORTS, sb.Patience(start_s=180, elect_s=8, recover_s=120)
    # A fail-over and a restart each take seconds, so the usual faults would keep the cluster down.
    defaults = {"workload": "kafka", "rate": 50.0, "target": "leader", "interval_s": 8.0, "duration_s": 6.0}
    defaults |= {"op_timeout_s": 6.0}  # lets a producer's retries reach the next leader
    operations = frozenset({"send", "txn", "poll", "assign", "subscribe", "drain"})
    crash_log = r"Encountered fatal fault|Exiting Kafka due to fatal exception|OutOfMemoryError"
    events = {
        "elected": rf"Leader {TOPIC}-0 .*starts at leader epoch (?P<generation>\d+)",
        "following": rf"Follower {TOPIC}-0 starts at leader epoch (?P<generation>\d+)",
        "up": "Kafka Server started",
    }
    options = (
        sb.Option("acks", "all", "who has a message when it is acknowledged; 1: only the leader", ("all", "1")),
        sb.Option("min_insync_replicas", 2, "with fewer replicas in sync, --acks all refuses messages", least=1),
        sb.Option("unclean_election", False, "whether a replica that is not in sync may become the leader"),
        sb.Option("idempotence", True, "whether brokers recognize a producer's retries; off with --acks 1"),
        sb.Option("isolation", "read-committed", "what consumers see", ("read-committed", "read-uncommitted")),
    )
    promises = sb.PromiseTable(
        {
            "acks": ("all", "1"),
            "unclean_election": (False, True),
            "idempotence": (True, False),
            "isolation": ("read-committed", "read-uncommitted"),
        },
        sb.Break("log-consistency", "the leader acknowledges messages that no other replica has", acks=["1"]),
        sb.Break("log-consistency", "a replica that lacks messages may become the leader", unclean_election=[True]),
        sb.Break("log-consistency", "a producer's retry appends its message again", idempotence=[False]),
        sb.Break("log-consistency", "consumers see messages of aborted transactions", isolation=["read-uncommitted"]),
        sb.Break("log-consistency", "messages are acknowledged before they are on disk", "power"),
        workloads=["kafka"],
        guarantees=["log-consistency"],
    )

    def check_plan(self, plan: Plan) -> None:
        options = {option.name: option.default for option in self.options} | plan.options
        if options.get("transactions") and not (options["acks"] == "all" and options["idempotence"]):
            raise PlanError("Kafka's transactions need --acks all and --idempotence true.")
        if (wanted := int(options["min_insync_replicas"])) > plan.nodes:
            raise PlanError(f"--min-insync-replicas {wanted} needs at least as many nodes, not {plan.nodes}.")

    def start(self, node: sb.Node, cluster: sb.Members, options: Mapping[str, Any]) -> sb.Start:
        java = [*JAVA, f"-XX:SharedArchiveFile={CLASSES}", f"-Dlog4j2.configurationFile={node.files}/log4j2.properties"]
        properties = f"{node.files}/server.properties"
        return sb.Start(
            [*java, "kafka.Kafka", properties],
            files=configuration(node.name, {peer.name: peer.host for peer in cluster.nodes}, node.data),
            before=[] if node.has_data else [[*java, *FORMAT, properties]],
        )

    async def status(self, node: sb.Node) -> sb.Status:
        brokers, partitions = await ask_metadata(node)
        absent = "" if brokers == len(node.members.nodes) else f"it knows only {brokers} of the brokers"
        if not partitions:
            return sb.Status(leads=False, missing="it lacks the topic" if node.members.formed else absent)
        lagging = any(len(partition.in_sync) < brokers for partition in partitions.values())
        missing = absent or ("not all replicas are in sync" if lagging else "")
        return sb.Status(partitions[0].leader == broker_id(node.name), partitions[0].generation, missing)

    async def identity(self, cluster: Cluster) -> dict[str, str]:
        """Kafka's protocol has no request for the version, so it is known only for the official image and our own."""
        identity = await super().identity(cluster)
        image = identity.get("image", "")
        if image == self.image.format(version=self.version) or image.startswith(f"splitbrain-{self.name}:"):
            identity["version"] = self.version
        return identity

    def missing(self, statuses: Mapping[str, sb.Status]) -> str:
        """Ask for no leader: there is none before the topic exists, and replicas that are in sync have one."""
        return "; ".join(f"{name}: {status.missing}" for name, status in statuses.items() if status.missing)

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        create_topics(cluster, [broker_id(node.name) for node in cluster.nodes], options)

    def client(self, cluster: Cluster, home: str, options: Mapping[str, Any], seed: int) -> KafkaClient:
        return KafkaClient(self.members_of(cluster), options, seed)


SYSTEM = Kafka()
