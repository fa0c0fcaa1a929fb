"""One headless Chromium for all tests, and offline pages that record their requests and errors."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.support.browser import (
    OPERATIONS,
    Violation,
    WatchedPage,
    browser_path,
    violation_in,
)


@pytest.fixture(scope="session")
def browser() -> Iterator[Any]:
    """The browser. Only tests marked `browser` may ask for it: others are not skipped where there is none."""
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        launched = playwright.chromium.launch(executable_path=browser_path(), args=["--no-sandbox"])
        yield launched
        launched.close()


@pytest.fixture
def watched(browser: Any) -> Iterator[Callable[..., WatchedPage]]:
    """A factory of pages. The teardown asserts that none had an error or used the network."""
    contexts = []
    pages = []

    def make(**settings: Any) -> WatchedPage:
        settings = {
            "viewport": {"width": 1400, "height": 1000},
            "reduced_motion": "reduce",
            "offline": True,
            **settings,
        }
        contexts.append(browser.new_context(**settings))
        pages.append(WatchedPage(contexts[-1]))
        return pages[-1]

    yield make
    for context in contexts:
        context.close()
    assert [problem for page in pages for problem in page.problems] == []
    assert [url for page in pages for url in page.requests if not url.startswith("file:")] == []


@pytest.fixture(scope="session")
def run_of_6000(tmp_path_factory: pytest.TempPathFactory) -> Violation:
    return violation_in(tmp_path_factory.mktemp("busy"), OPERATIONS, 24)


@pytest.fixture
def opened(watched: Callable[..., WatchedPage], run_of_6000: Violation) -> WatchedPage:
    page = watched()
    page.open(run_of_6000[0])
    return page


@pytest.fixture(scope="session")
def run_of_100000(tmp_path_factory: pytest.TempPathFactory) -> Violation:
    return violation_in(tmp_path_factory.mktemp("many"), 100_000, 60)
