"""Passwords are found in commands and URLs, and nothing else is taken for one."""

from __future__ import annotations

import pytest

from splitbrain.base.errors import PlanError
from splitbrain.base.passwords import mask
from splitbrain.base.redaction import redact
from splitbrain.harness.runs.preparation import prepare_test
from splitbrain.plan import Plan


@pytest.mark.parametrize(
    "command",
    [
        "psql postgres://app:<>@{host}:{port}/db",
        "client redis://:<>@h",
        "client 'app:<>@tcp(h:3306)/db'",
        "PGPASSWORD=<> psql",
        "MYSQL_PWD='<>' mysql",
        'client "host=h password=<> user=app"',
        "client jdbc:mysql://h/db?password=<>&user=app",
        "client --password <> --port 1",
        'client --db-password="<>"',
        "client --token <>",
        "java -Ddb.password=<> Client",
        """client '{"password": "<>"}' """,
        "redis-server --requirepass <>",
        "redis-cli -h {host} -a <> ping",
        "mysql -u app -p<> -h {host}",
        "mongosh -u app -p <>",
        "etcdctl --user root:<> get",
        "curl -H 'Authorization: Bearer <>' {host}",
        "curl -H 'X-Api-Key: <>' {host}",
        "TOKEN=<> client",
        "client --pwd <>",
        "client 'host=h password = <>'",
        'sh -c "db --password \\"<>\\""',
        "db --password \\\n  <> --port 1",
        "PGPASSWORD=<>; login <>",
        "db {choose:--password=<>,--open->--password=<>} --port 1",
        "DSN={choose:db://app:<>@a,db://app:<>@b} db",
    ],
)
@pytest.mark.parametrize("password", ["hunter2", "p@s$w0rd!", "a/b+c="])
def test_a_password_is_masked_and_the_rest_stays(command: str, password: str) -> None:
    assert mask(command.replace("<>", password)) == command.replace("<>", "***")


@pytest.mark.parametrize(
    "command",
    [
        "client db://app:$DB_PASSWORD@{host}",
        'PGPASSWORD="${SECRET}" psql -p 5432',
        "client --password $(cat file) --password-file file",
        "psql --no-password db",
        "client --password --port 1",
        "SESSION_TIMEOUT=30s TLS_KEY=server.key MAX_KEYS=10k SESSION_STORE=memory AUTH_BACKEND=ldap server",
        'PUT /items?partitionKey=a1&key={key} {"key": "k-{key}", "session": "s-{id}"}',
        "Idempotency-Key: fixed\nX-Session-Id: run-{id}",
        "db://app@host:1/shop?sslkey=client.key&authSource=admin&contact=a@b",
        "curl http://{host}:{port}/users/@me http://h:80/a@b",
        "docker run -u 1000:1000 -p 80:80 image",
        "etcd --initial-cluster-token test --auth-token simple",
        "redis-cli -u redis://{host}:{port} ping",
        "mysql-client -port 3306",
        "initdb --auth=trust",
        "ALLOW_EMPTY_PASSWORD=yes server",
        "DB_FENCING_TOKEN=epoch db --fencing-token lease",
        "db --enable-auth /etc/conf.toml --auth ./conf.toml",
        "db --client-auth {choose:on,off->on} --auth {choose:,on,off}",
        "db --cluster raft://n1:7000,n2:7000,n3@h",
        """sh -c "db --password '$DB_PASSWORD'" """,
    ],
)
def test_text_other_than_passwords_is_unchanged(command: str) -> None:
    assert mask(command) == command


@pytest.mark.parametrize(
    ("command", "password"),
    [
        ("etcdctl --user root:<> get", "123456"),
        ("db --password='<>'", "$ecret1"),
        ("db --password '<>' x", r"it'\''s"),
        ("db --password=<> x", r"two\ words"),
        ("git clone https://<>@host/x", "ghp_abc"),
        ("client db://app:<>@host:5432", "12,ab"),
        ("db --password <>", "./abc123"),
        ("https://<>:@host", "sk_live_Canary42x"),
        ("curl -u <>: host", "sk_live_Canary42x"),
        ("db://app@host/shop?password=<>&mode=1", "a'b| Canary42x{c"),
        ("cloud --access-key <> --node-key node1.pem", "Canary42x"),
        ("java -Dapp.authToken=<> Main", "Canary42x"),
        ("PGPASSWORD=${PGPASSWORD:-<>} psql", "swordfish"),
        ('curl -su app:<> -b "id=<>" host', "swordfish"),
    ],
)
def test_an_unusual_password_is_masked(command: str, password: str) -> None:
    assert mask(command.replace("<>", password)) == command.replace("<>", "***")


def test_a_password_is_redacted_from_logs_as_a_bare_argument_but_not_as_a_name() -> None:
    options = {"server": "db --password hunter2", "client": "ask hunter2 db://orders:orders@h"}
    prepare_test({"nemesis": (), "options": options})
    assert redact("orders got hunter2 for orders:orders@h") == "orders got *** for orders:***@h"


def test_a_stored_plan_says_how_to_supply_its_password() -> None:
    plan = Plan(system="custom", on="local", options={"server": "serve", "client": "ask --password hunter2"})
    assert b"hunter2" not in plan.to_json()
    with pytest.raises(PlanError, match=r"Give --client again.*\$DB_PASSWORD"):
        prepare_test(plan.masked())


@pytest.mark.parametrize(
    "text",
    [
        "Accept: a\nX-Api-Key: <>\nIdempotency-Key: {id}",
        "X-Auth-Token: <>",
        "X-Api-Key: <>{id}",
        "PUT /{key} accessToken=<>&v={value}",
        "PUT /{key} <password><></password>",
        'PUT /{key} {"credentials": ["<>"]}',
        "AccountName=a;AccountKey=<>;Suffix=b",
        "nats://<>@host:4222",
        "Cookie: a[x]=<>",
        "Authorization: ApiKey ${ID}:<>",
        "GET /{key}?token=${ID}.<>&mode=1",
        "GET /{key}?api%5Bkey%5D=<>",
        "mongodb://db/?authMechanismProperties=AWS_SESSION_TOKEN:<>",
        "GET /{key}\nOcp-Apim-Subscription-Key: <>",
        "Cookie: session=<>\nAccept: a",
        "Authorization: Token <>",
        "Authorization: <>\nAccept: a",
        "GET /{key}?key=<> -> value",
    ],
)
def test_redacting_a_request_removes_its_password_but_not_its_variable(text: str) -> None:
    assert mask(text.replace("<>", "S3cret-123")) == text.replace("<>", "***")
    assert mask(text.replace("<>", "${A}")) == text.replace("<>", "${A}")


@pytest.mark.parametrize("password", ["two words", "it's", 'a"b'])
def test_a_password_that_a_shell_would_split_is_redacted_from_a_url(password: str) -> None:
    assert mask(f"db://app:{password}@host:1/shop") == "db://app:***@host:1/shop"


def test_passwords_in_variables_are_redacted_from_logs(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"A": "hunter2", "MY_TOKEN": "hunter3", "MODE": "fast1"}.items():
        monkeypatch.setenv(name, value)
    options = {"server": "db $MY_TOKEN $MODE", "client": "ask db://app:${A}@h"}
    prepare_test({"nemesis": (), "options": options})
    assert redact("hunter2 hunter3 fast1") == "*** *** fast1"


@pytest.mark.parametrize(("secret", "line"), [("WARNING", "WARNING: DATA RACE"), ("meltdown", "n1: meltdown")])
def test_a_secret_does_not_hide_a_crash_from_the_checker(
    secret: str, line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MY_TOKEN", secret)
    prepare_test({"nemesis": (), "options": {"server": "db", "client": "ask", "crash_log": "meltdown"}})
    assert redact(f"{line}, token={secret}") == f"{line}, token=***"


def test_no_shell_gets_a_command_that_redaction_has_changed() -> None:
    with pytest.raises(PlanError, match="masked"):
        prepare_test({"nemesis": (), "options": {"server": "rm ***.lock; db", "client": "ask"}})
