"""This module writes Prometheus' text format: https://prometheus.io/docs/instrumenting/exposition_formats/."""

from collections.abc import Mapping, Sequence

HELP_ESCAPES = str.maketrans({"\\": "\\\\", "\n": "\\n"})
LABEL_ESCAPES = HELP_ESCAPES | str.maketrans({'"': '\\"'})


def gauge(name: str, description: str, samples: Sequence[tuple[Mapping[str, str], float]]) -> str:
    """Return a metric with the labels and the value of each sample; nothing if it has none."""
    lines = [f"# HELP {name} {description.translate(HELP_ESCAPES)}", f"# TYPE {name} gauge"] if samples else []
    for labels, value in samples:
        pairs = ",".join(f'{label}="{text.translate(LABEL_ESCAPES)}"' for label, text in labels.items())
        lines.append(f"{name}{{{pairs}}} {value:.16g}" if pairs else f"{name} {value:.16g}")
    return "".join(f"{line}\n" for line in lines)
