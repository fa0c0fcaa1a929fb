"""`--image` without a named system."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import subprocess
from contextlib import contextmanager

import pytest

from splitbrain.base.errors import SetupError
from splitbrain.harness import cli
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.images import build_node_image, find_base
from splitbrain.harness.runs.provisioning import provision
from splitbrain.harness.testing.plans import resolve
from tests.support import ROOT

pytestmark = pytest.mark.docker

EXAMPLE = ROOT / "examples" / "image"
SCRATCH = """
ARG BASE
FROM $BASE AS files
RUN mkdir -p /out/home /out/a /out/b && echo seed >/out/a/log && cp /opt/splitbrain/tools/busybox /out/
FROM scratch
COPY --from=files --chown=4711:4711 /out/ /
USER 4711
WORKDIR /home
ENV WORD=start
EXPOSE 81
ENTRYPOINT ["/busybox", "ash", "-c"]
CMD ["echo $WORD-$ID-$(id -u) | tee -a log /a/log /b/log; exec httpd -f -p 81"]
"""


@contextmanager
def build(directory, base):
    name = f"own-image-{os.getpid()}-{directory.name.strip('_')}"
    command = ["docker", "build", "--network=host", f"--build-arg=BASE={base}", "-t", name, directory]
    subprocess.run(command, check=True, timeout=600)
    try:
        yield name
    finally:
        subprocess.run(["docker", "rmi", "--no-prune", name], check=True, timeout=60)


@pytest.mark.parametrize(("reads", "exit_code"), [([], 1), (["--read", "primary"], 0)], ids=["replicas", "primary"])
def test_the_example_of_the_readme_is_valid_only_with_reads_from_the_primary(reads, exit_code, tmp_path, capsys):
    with connect() as client:
        base = find_base(client, None, lambda: False)
    words = shlex.split("--nodes 2 --interval 0.5 --fault-duration 1.5 --time-limit 8 --seed 1")
    with build(EXAMPLE, base) as image:
        words += [*reads, "--image", image, "--store", str(tmp_path)]
        assert cli.main(["run", str(EXAMPLE / "plan.toml"), *words]) == exit_code
    assert f"{'✗' if exit_code else '✓'} read-your-writes" in capsys.readouterr().out


@pytest.mark.extended
@pytest.mark.parametrize(
    ("volumes", "disk"), [("/a", "image"), ("/a /b", "image"), pytest.param("/a", "loop", marks=pytest.mark.loop)]
)
def test_a_scratch_image_keeps_its_settings_and_its_files_across_a_restart(volumes, disk, tmp_path):
    async def scenario(image):
        options = {"image": image, "disk": disk, "client": "true", "server_env": "ID={node}"}
        options |= {"init_command": "echo yes >role", "leader_command": "cat role"}
        test = resolve({"nodes": 1, "nemesis": ["kill"], "options": options})
        async with provision(test, test.build_environment(), f"test-own-image-{os.getpid()}") as cluster:
            node = cluster.members["n1"]
            await test.system.wait_ready(cluster, test.settings, 30)
            await (node.power_off() if disk == "loop" else node.kill())
            assert await test.system.leader(cluster) is None
            await node.start()
            await test.system.wait_ready(cluster, test.settings, 30)
            starts = "start-n1-4711\n" * 2
            assert await node.run("cat", "/home/log", "/a/log", "/b/log") == f"{starts}seed\n{starts}{starts}"
            await cluster.clocks.set_offset_ns("n1", 60 * 10**9)
            assert await cluster.clocks.offset_ns("n1") == pytest.approx(60e9, abs=1e9)

            assert (await node.run_in_container(["sh", "-c", "sleep 999; echo late"], 0.5)).returncode < 0
            await asyncio.sleep(2)
            assert "sleep 999" not in await node.run("/busybox", "ps")

            mistyped = resolve({"options": {**options, "leader_command": "db-cli role | head -1"}})
            with pytest.raises(SetupError, match="db-cli: not found"):
                await mistyped.system.explain_not_ready(cluster)
            await cluster.collect_logs(tmp_path)
            assert (tmp_path / "n1" / "server.log").read_text() == starts

    (tmp_path / "Dockerfile").write_text(f"{SCRATCH}VOLUME {volumes}\n")
    with connect() as client, build(tmp_path, build_node_image(client, None, lambda: False)) as image:
        asyncio.run(scenario(image))


@pytest.mark.extended
@pytest.mark.parametrize("does_nothing", [False, True], ids=["etcdctl", "true"])
def test_the_etcd_example_is_valid_unless_its_commands_do_nothing(does_nothing, tmp_path, capsys):
    example = ROOT / "examples" / "etcd-image"
    text = (example / "plan.toml").read_text()
    plan = tmp_path / "plan.toml"
    plan.write_text(re.sub(r"(?m)^(command|remove|add) = .*", r'\1 = "true"', text) if does_nothing else text)
    with connect() as client:
        base = find_base(client, None, lambda: False)
    with build(example, base) as image:
        words = shlex.split("--rate 30 --time-limit 25 --target leader --seed 1")
        cli.main(["run", str(plan), *words, "--image", image, "--store", str(tmp_path / "store")])
    assert ("UNTESTED ?  No switchover" if does_nothing else "VALID ✓") in capsys.readouterr().out


def test_groups_start_in_order_and_reach_each_other(tmp_path):
    """Each server fetches a file from the group before it, and serves that. A replica that starts too early exits."""
    serve = "exec /busybox httpd -f -p {port}"

    async def scenario(image):
        store = {"role": "coordinator", "server": f"sleep 1; echo $WORD >word; {serve}", "server_env": "WORD={node}"}
        proxy = {"role": "application", "server": f"/busybox wget http://{{replicas.first}}/word && {serve}"}
        groups = {"store": store | {"image": image, "server_port": 82}, "web": proxy | {"image": image}}
        options = {"image": image, "client": "true", "server": f"/busybox wget http://{{store.first}}/word && {serve}"}
        test = resolve({"nodes": 1, "nemesis": ["kill"], "options": options, "groups": groups})
        async with provision(test, test.build_environment(), f"test-groups-{os.getpid()}") as cluster:
            await test.system.wait_ready(cluster, test.settings, 30)
            await cluster.wait_for_groups(30)
            assert (cluster.nodes, cluster.client_facing_nodes) == (("n1",), ("n3",))
            assert await cluster.members["n3"].run("cat", "word") == "n2\n"
            await cluster.clocks.set_offset_ns("n2", 60 * 10**9)
            assert await cluster.clocks.offset_ns("n2") == pytest.approx(60e9, abs=1e9)
            await cluster.processes.kill("n2")
            with pytest.raises(SetupError, match=r"groups\.store: n2"):
                await cluster.wait_for_groups(30)
            await cluster.collect_logs(tmp_path / "logs")
        assert len(list(tmp_path.glob("logs/*/server.log"))) == 3

    (tmp_path / "Dockerfile").write_text(SCRATCH)
    with connect() as client:
        base = build_node_image(client, None, lambda: False)
    with build(tmp_path, base) as image:
        asyncio.run(scenario(image))


@pytest.mark.extended
@pytest.mark.real_time  # beside another cluster, a new primary can take a minute to serve
@pytest.mark.parametrize(("synchronous", "verdict"), [("false", "writes are gone"), ("true", "VALID ✓")])
def test_the_patroni_example_loses_writes_unless_replication_is_synchronous(synchronous, verdict, tmp_path, capsys):
    example = ROOT / "examples" / "patroni"
    text = (example / "plan.toml").read_text().replace("SYNCHRONOUS=false", f"SYNCHRONOUS={synchronous}")
    with connect() as client:
        base = find_base(client, None, lambda: False)
    with build(example, base) as patroni, build(ROOT / "examples" / "etcd-image", base) as etcd:
        plan = tmp_path / "plan.toml"
        plan.write_text(text.replace("example-patroni", patroni).replace("my-etcd", etcd))
        # Without a watchdog, a killed agent can leave two primaries even with synchronous replication.
        faults = ["--nemesis", "partition,clock-skew,switchover"] if synchronous == "true" else []
        cli.main(["run", str(plan), *faults, "--seed", "1", "--store", str(tmp_path / "store")])
    assert verdict in " ".join(capsys.readouterr().out.split())
