"""Images with the quirks of official ones, pulled from a registry on loopback."""

from __future__ import annotations

import asyncio
import gzip
import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from splitbrain.base import registry as plugins
from splitbrain.harness import cli
from splitbrain.harness.environments.docker.engine import connect
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.product_images import ProductImages
from splitbrain.interfaces.product_protocol import Members, Node, Start
from splitbrain.interfaces.system import System
from tests.support.containers import engine, eventually

pytestmark = [pytest.mark.docker, pytest.mark.registry, pytest.mark.extended]

HABITS = """
ENTRYPOINT ["/must-not-run"]
CMD ["must-not-be-an-argument"]
USER 4711
STOPSIGNAL SIGUSR1
HEALTHCHECK --interval=1s CMD ["/must-not-run"]
"""
EMPTY = "FROM scratch\nCOPY Dockerfile /\nVOLUME /data/nested\n"
SERVER = """
trap 'echo "got SIGTERM"; exit 0' TERM
mkdir -p "$1/nested" && echo start >>"$1/nested/starts"
echo "starts:" $(cat "$1/nested/starts")
while :; do sleep 0.1; done
"""
WITHOUT_SHELL = """
FROM {recipe} AS programs
RUN mkdir /out && cp --parents -L $(ldd /usr/bin/etcd | grep -o '/[^ ]*') /out
FROM scratch
COPY --from=programs /out/ /
COPY --from=programs /usr/bin/etcd /usr/bin/etcdctl /usr/local/bin/
WORKDIR /var/lib/etcd
"""
WITH_NESTED_VOLUME = """
FROM {recipe}
RUN rm -rf /var/lib/postgresql && usermod -o -u 999 postgres && groupmod -o -g 999 postgres \\
 && install -d -o 999 -g 999 -m 1777 /var/lib/postgresql /var/lib/postgresql/data
ENV PGDATA=/var/lib/postgresql/data
VOLUME /var/lib/postgresql/data
"""
Publish = Callable[[str], str]


@pytest.fixture
def publish(tmp_path: Path) -> Iterator[Publish]:
    """A function that builds a Dockerfile, leaves the image only in a new registry, and returns its name."""
    settings = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}},
        "http": {"addr": "127.0.0.1:0"},
    }
    (tmp_path / "registry.yml").write_text(json.dumps(settings))
    log = tmp_path / "registry.log"
    names = []

    def find_address() -> list[str]:
        return re.findall(r"listening on (127\.0\.0\.1:\d+)\D", log.read_text())

    def build_and_push(dockerfile: str) -> str:
        name = f"{find_address()[0]}/look-alike:1"
        context = tmp_path / "context"
        context.mkdir()
        (context / "Dockerfile").write_text(dockerfile + HABITS)
        names.append(name)
        for words in (["build", "--force-rm", "--tag", name, str(context)], ["push", name], ["rmi", name]):
            subprocess.run(["docker", *words], check=True, timeout=600)
        return name

    command = ["docker-registry", "serve", str(tmp_path / "registry.yml")]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as server:
        try:
            assert eventually(lambda: bool(find_address())), log.read_text()
            yield build_and_push
        finally:
            server.kill()
            for name in names:
                subprocess.run(["docker", "rmi", name], capture_output=True, check=False, timeout=120)


class Scripted(System):
    """Its server is a shell script, which counts its starts in the directory where the image has a volume."""

    name = "scripted"
    version = "1"

    def start(self, node: Node, cluster: Members, options: Mapping[str, Any]) -> Start:
        return Start(["sh", "-c", SERVER, "server", node.data])


def test_an_official_image_is_pulled_and_none_of_its_quirks_matters(publish: Publish, tmp_path: Path) -> None:
    product = Scripted()
    product.image = publish(EMPTY).removesuffix("1") + "{version}"
    run_id = f"test-look-alike-{os.getpid()}"
    server = f"splitbrain-{run_id}-n1-server"

    async def scenario() -> None:
        async with DockerEnvironment(None).cluster(product, ("n1",), {"image": "official"}, run_id) as cluster:
            assert cluster.image.digest.startswith("127.0.0.1:")
            assert eventually(lambda: "starts: start\n" in engine("logs", server))
            assert engine("inspect", "--format", "{{.State.Health}}", server) == "<nil>\n"
            await cluster.processes.stop("n1")
            await cluster.processes.start("n1")
            assert eventually(lambda: "starts:" in engine("logs", server))
            await cluster.collect_logs(tmp_path)

    asyncio.run(scenario())
    lines = (tmp_path / "n1" / "server.log").read_text().splitlines()
    assert lines == ["starts: start", "got SIGTERM", "starts: start start"]


@pytest.mark.torture
@pytest.mark.parametrize(
    ("name", "layout"), [("etcd", WITHOUT_SHELL), ("postgres", WITH_NESTED_VOLUME)], ids=["etcd", "postgres"]
)
def test_a_product_is_valid_and_stops_gracefully_in_the_layout_of_its_official_image(
    name: str, layout: str, publish: Publish, tmp_path: Path
) -> None:
    with connect() as client:
        recipe = ProductImages(client, None, lambda: False, lambda *_: None).obtain(
            plugins.load("systems", name), "recipe"
        )
    image = publish(layout.format(recipe=recipe.name))
    faults = ["--nemesis", "stop", "--target", "follower-1", "--interval", "2", "--fault-duration", "2"]
    store = tmp_path / "store"
    assert cli.main(["run", name, "--image", image, *faults, "--time-limit", "15", "--store", str(store)]) == 0
    history = gzip.decompress((store / "latest" / "history.jsonl.gz").read_bytes()).decode()
    assert "start-stop" in history
    assert "did not exit when asked" not in history
