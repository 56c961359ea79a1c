"""Keeps the tests away from every server but the proxy, selects them, and records their outcomes."""

import json
import os
import re
import sys
from urllib.parse import urlparse

PROXY = urlparse(os.environ["REDIS_URL"])


def only_the_proxy(event: str, args: tuple) -> None:
    if event in ("socket.connect", "socket.getaddrinfo"):
        address = args[1] if event == "socket.connect" else args
        if tuple(address[:2]) != (PROXY.hostname, PROXY.port):
            raise ConnectionRefusedError("only the proxy may be reached")


sys.addaudithook(only_the_proxy)


def pytest_collection_modifyitems(items: list) -> None:
    items[:] = [item for item in items if re.search(os.environ["SELECTED"], item.nodeid)]


def pytest_runtest_logreport(report) -> None:
    if report.failed or (report.passed and report.when == "call"):
        with open(os.environ["OUTCOMES"], "a") as file:
            print(json.dumps({"name": report.nodeid, "failure": report.longreprtext}), file=file)
