"""What client libraries log goes to a file of the run."""

import logging

from splitbrain.harness.runs.client_logs import logging_to


def test_only_the_first_error_of_each_type_gets_its_traceback_and_none_is_left_out(tmp_path):
    file = tmp_path / "clients.log"
    with logging_to(file):
        for error in (ConnectionRefusedError("n1"), ConnectionRefusedError("n2"), EOFError("n3")):
            try:
                raise error
            except (OSError, EOFError):
                logging.getLogger("driver").exception("cannot connect")
    text = file.read_text()
    assert text.count("Traceback") == 2
    assert "driver: cannot connect (ConnectionRefusedError: n2)\n" in text
