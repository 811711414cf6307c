from collections.abc import Iterator

from k8s_core.master.step import Step
from k8s_core.model.config.rows import Config
from k8s_core.model.request import Request


def migrate(config: Config, request: Request) -> Iterator[Step]:
    raise NotImplementedError
