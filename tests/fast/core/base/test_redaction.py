"""A registered secret is removed in every spelling, and nothing else is."""

import base64
import html
import json
from urllib.parse import quote, quote_plus, unquote_plus

import pytest

from splitbrain.archive.store import Run
from splitbrain.base import redaction
from splitbrain.base.redaction import redact
from splitbrain.formats.recorder import Recorder
from splitbrain.history.header import Header
from splitbrain.history.op import Op

SPELLINGS = {
    "plain": str,
    "URL": quote,
    "form": quote_plus,
    "decoded as a form": unquote_plus,
    "URL twice": lambda text: quote(quote(text, safe="")),
    "HTML": html.escape,
    "JSON": lambda text: json.dumps(text)[1:-1],
    "JSON twice": lambda text: json.dumps(json.dumps(text)[1:-1])[1:-1],
    "bytes": lambda text: repr(text.encode())[2:-1],
}


@pytest.mark.parametrize("spelling", SPELLINGS)
@pytest.mark.parametrize("secret", ["swordfish", "two words", "p@s/s+w=1", "it's\"<a>&\\b", "größe7x", "20481024"])
def test_a_secret_is_removed_however_it_is_escaped(secret, spelling):
    redaction.add(secret)
    assert redact(f"login ({SPELLINGS[spelling](secret)}) failed") == "login (***) failed"


@pytest.mark.parametrize("user", ["a", "ab", "abc"])
def test_basic_authentication_is_removed_whatever_the_user(user):
    redaction.add("Canary42xCanary")
    before, _, after = redact(base64.b64encode(f"{user}:Canary42xCanary".encode()).decode()).partition("***")
    assert len(before) <= 6 and len(after.rstrip("=")) <= 1


def test_a_secret_that_was_truncated_is_removed_but_not_a_word_that_it_begins_with():
    redaction.add("postgres42-Canary-77")
    assert redact("postgres got postgres42-Can… and …2-Canary-77") == "postgres got ***… and …***"


@pytest.mark.parametrize("secret", ["1", "postgres"])
def test_a_common_value_is_removed_only_in_the_position_of_a_credential(secret):
    redaction.add(secret, "X-Tenant")
    line = "n1: user {0} in term {0}: db://{0}:{1}@db/{0} password={1} {{'X-Tenant': '{1}'}} Authorization: Bearer {1}"
    assert redact(line.format(secret, secret)) == line.format(secret, "***")


def test_only_credentials_are_taken_from_an_environment():
    redaction.add_environment(
        {"DB_PASS": "first11", "DSN": "db://me@example.com:second22@db", "PWD": "/third33", "TOKEN_FILE": "key4.txt"}
    )
    assert redact("first11 second22 /third33 key4.txt") == "*** *** /third33 key4.txt"


@pytest.mark.parametrize("name", ["KAFKA_SSL_KEY_PASSWORD", "NO_REPLY_PASSWORD", "API_KEY_SERVER", "SMTPPASS"])
def test_a_variable_is_a_credential_whatever_else_its_name_says(name):
    redaction.add_environment({name: "Canary42x"})
    assert redact("Canary42x") == "***"


@pytest.mark.parametrize("value", ["sha256", "http://127.0.0.1:8080", "read-your-writes"])
def test_a_value_that_our_own_files_contain_stays_in_them(value):
    redaction.add(value)
    assert redaction.redact_report(value) == value


@pytest.mark.parametrize("variable", ["BASIC_AUTH_USERS=bob:{}", "STRIPE_KEY_LIVE={}"])
def test_a_generated_word_in_an_unknown_syntax_is_removed_from_logs(variable):
    name, value = variable.format("Canary42x").split("=")
    redaction.add_environment({name: value, "RELEASE": "Public42x"})
    assert redact(f"{name}={value} Public42x") == f"{variable.format('***')} Public42x"


@pytest.mark.parametrize("secret", ["postgres", "swordfish", "correct_horse_battery"])
def test_colours_do_not_hide_a_secret(secret):
    redaction.add(secret)
    line = "\x1b[36mpassword\x1b[0m=\x1b[35m{}\x1b[0m"
    assert redact(line.format(secret)) == line.format("***")


@pytest.mark.parametrize("password", ["$canary", "`canary", "12/canary"])
def test_the_password_in_a_variable_is_not_read_by_the_rules_of_a_shell(password):
    redaction.add_environment({"DB": f"postgres://app:{password}@db/shop"})
    assert redact(f"got {password}") == "got ***"


def test_each_member_of_a_list_is_a_secret():
    redaction.add("swordfish, seahorse")
    assert redact("got seahorse") == "got ***"


def test_neither_values_nor_verdicts_are_changed(tmp_path):
    for secret in ("Canary42x", "mismatch", "violation", "12345678"):
        redaction.add(secret)
    run = Run(tmp_path)
    recorder = Recorder(run.history_path, Header(), lambda: 0)
    recorder.record(Op(process=0, f="cas", value=["Canary42x", 12345678]).fail("mismatch: Canary42x"))
    recorder.close()
    event = json.loads(run.history_path.read_bytes().splitlines()[1])
    assert (event["value"], event["error"]) == (["Canary42x", 12345678], "mismatch: ***")
    verdict = b'{"outcome": "violation", "seed": 12345678, "reason": "%s"}'
    assert run.write("verdict.json", verdict % b"Canary42x").read_bytes() == verdict % b"***"


def test_a_password_in_a_variable_is_redacted_from_reports_although_it_was_first_only_guessed():
    redaction.add_environment({"U": "db://a:Canary42x@h"})
    assert redaction.redact_report("it said Canary42x") == "it said ***"


def test_a_password_in_a_percent_encoded_parameter_is_found():
    request = "GET /items?q=%7B%22password%22%3A%22hunter22%22%7D&limit=5"
    assert redaction.redact_command(request) == "GET /items?q=***&limit=5"
    redaction.add_text(request)
    assert redaction.redact("hunter22 is wrong") == "*** is wrong"
