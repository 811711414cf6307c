"""How large a pillar may be. The limits are far above real use, and keep YAML aliases from expanding without end."""

from collections.abc import Mapping

from k8s_core.errors import ConfigError

MAX_DEPTH, MAX_VALUES, MAX_CHARACTERS = 100, 250_000, 32 << 20
CONTAINERS = (Mapping, list, tuple, set)


def check(value: object, key: str) -> None:
    """Raise ConfigError if the value of a pillar key is beyond a limit. What an alias stands for counts at each use."""
    level, count, characters = [value], 1, 0
    for _ in range(MAX_DEPTH + 1):
        children: list[object] = []
        for item in level:
            if isinstance(item, (str, bytes)):
                characters += len(item)
            elif isinstance(item, CONTAINERS):
                if (count := count + len(item)) > MAX_VALUES:
                    raise ConfigError([f"{key}: has more than {MAX_VALUES:,} values, with its YAML aliases expanded."])
                children += [*item, *item.values()] if isinstance(item, Mapping) else item
        if characters > MAX_CHARACTERS:
            raise ConfigError([f"{key}: has more than {MAX_CHARACTERS >> 20} MiB of text, with its YAML aliases expanded."])
        if not (level := children):
            return
    raise ConfigError([f"{key}: is nested more than {MAX_DEPTH} levels deep, or a YAML alias refers to itself."])
