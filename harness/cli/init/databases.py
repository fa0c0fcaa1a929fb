"""The databases that `splitbrain init` recognizes in a Compose file, and the URLs of their clients."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote

from splitbrain.harness.cli.init.compose_file import ComposeService

Settings = Mapping[str, str]
"""The environment of a service, with its variables filled in."""


@dataclass(frozen=True)
class Login:
    """The parts of a URL around its address; each may be empty.

    Attributes:
        has_variable: Whether the password is the name of an environment variable, such as $SECRET.
    """

    user: str = ""
    password: str = ""
    database: str = ""
    has_variable: bool = False


@dataclass(frozen=True)
class Database:
    """A kind of database.

    Attributes:
        scheme: The URL scheme of its client. Without such a client, the user gets a client program.
        port: Its usual port.
        images: The names of its images, without owner and tag.
        find_login: Given the settings and the command of a service.
        workload: For a client program.
    """

    scheme: str
    port: int
    images: tuple[str, ...]
    find_login: Callable[[Settings, str], Login] = lambda _settings, _command: Login()
    workload: str = "register"

    def format_url(self, login: Login) -> str:
        """Return the value of `--client`."""
        account = quote(login.user, safe="")
        if login.has_variable:
            account += f":{login.password}"
        elif login.password:
            account += f":{quote(login.password, safe='')}"
        url = f"{self.scheme}://{account}{'@' if account else ''}{{host}}:{{port}}"
        return f"{url}/{quote(login.database, safe='')}" if login.database else url


def _find_first(settings: Settings, *names: str) -> str:
    return next((settings[name] for name in names if settings.get(name)), "")


def _find_postgres_login(settings: Settings, _command: str) -> Login:
    user = _find_first(settings, "POSTGRES_USER", "POSTGRESQL_USERNAME") or "postgres"
    password = _find_first(settings, "POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD", "PGPASSWORD_SUPERUSER")
    return Login(user, password, _find_first(settings, "POSTGRES_DB", "POSTGRESQL_DATABASE") or user)


def _find_mysql_login(settings: Settings, _command: str) -> Login:
    database = _find_first(settings, "MYSQL_DATABASE", "MARIADB_DATABASE")
    if user := _find_first(settings, "MYSQL_USER", "MARIADB_USER"):
        return Login(user, _find_first(settings, "MYSQL_PASSWORD", "MARIADB_PASSWORD"), database)
    return Login("root", _find_first(settings, "MYSQL_ROOT_PASSWORD", "MARIADB_ROOT_PASSWORD"), database)


def _find_mongodb_login(settings: Settings, _command: str) -> Login:
    user = _find_first(settings, "MONGO_INITDB_ROOT_USERNAME")
    return Login(user, _find_first(settings, "MONGO_INITDB_ROOT_PASSWORD"))


def _find_redis_login(settings: Settings, command: str) -> Login:
    if flag := re.search(r"--requirepass[= ]+[\"']?([^\s\"']+)", command):
        is_variable = flag[1].startswith("$")  # the container's shell may fill it in
        return Login(password=settings.get(flag[1].strip("${}"), flag[1]) if is_variable else flag[1])
    return Login(password=_find_first(settings, "REDIS_PASSWORD", "VALKEY_PASSWORD"))


DATABASES: Final = (
    Database(
        "postgresql",
        5432,
        ("postgres", "postgresql", "postgresql-repmgr", "postgis", "pgvector", "timescaledb", "patroni"),
        _find_postgres_login,
    ),
    Database("postgresql", 26257, ("cockroach",), lambda _settings, _command: Login("root", database="defaultdb")),
    Database("mysql", 3306, ("mysql", "mysql-server", "mariadb", "mariadb-galera", "percona"), _find_mysql_login),
    Database("mongodb", 27017, ("mongo", "mongodb", "mongodb-community-server"), _find_mongodb_login),
    Database("etcd", 2379, ("etcd",)),
    Database("kafka", 9092, ("kafka", "redpanda"), workload="kafka"),
    Database("amqp", 5672, ("rabbitmq",), workload="queue"),
    Database("nats", 4222, ("nats",)),
    Database("redis", 6379, ("redis", "redis-cluster", "valkey", "valkey-cluster", "keydb"), _find_redis_login),
    Database("zookeeper", 2181, ("zookeeper",)),
)
"""If a file has several, the plan tests the first. Redis and ZooKeeper are last, because they often serve another."""


def find_database(service: ComposeService) -> Database | None:
    """Recognize a service. A Sentinel has the image of Redis, but none of its data."""
    if "sentinel" in f"{service.name} {service.command}":
        return None
    return recognize_database(service.image, service.ports)


def recognize_database(image: str, ports: Collection[int]) -> Database | None:
    """Recognize an image by its name without owner and tag, or else by a port."""
    for database in DATABASES:
        if any(f"-{image}".endswith(f"-{name}") for name in database.images):  # also "our-postgres"
            return database
    return next((database for database in DATABASES if database.port in ports), None)
