"""This module handles timestamps as Kubernetes writes them: UTC, in whole seconds. They can be compared as text."""

import datetime


def timestamp(seconds: float) -> str:
    return f"{datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc):%Y-%m-%dT%H:%M:%SZ}"


def epoch(text: str) -> float:
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def compact(seconds: float) -> str:
    """Return a timestamp for use in file names, such as ``20261217T200000Z``."""
    return timestamp(seconds).replace("-", "").replace(":", "")
