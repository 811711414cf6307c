"""
This module writes YAML for Kubernetes, which reads it with sigs.k8s.io/yaml.

PyYAML quotes the strings that it would itself read as another type. Go reads further strings as numbers or booleans: see
``resolve`` in go.yaml.in/yaml/v2. Exactly those strings are quoted too, and no others, because any change of a file restarts its
component.
"""

import math
import re

import yaml

BOOLEANS = ("y", "Y", "n", "N")
INTEGER = re.compile(r"[-+]?0([xX][0-9a-fA-F]+|[oO][0-7]+|[bB][01]+)")
SIGNED_BINARY = re.compile(r"0b([-+][01]+)")
DECIMAL = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
FRACTION = re.compile(r"\.[0-9]+(_[0-9]+)*([eE][-+]?[0-9]+(_[0-9]+)*)?")
MAX_KEY = 1024  # the longest key that YAML allows without the explicit `?` indicator


def dump(document: object, sort_keys: bool = True, compact: bool = False) -> str:
    """Serialize plain dictionaries, lists and scalars as YAML. ``compact`` writes the innermost collections in flow style."""
    return yaml.dump(document, Dumper=_Dumper, sort_keys=sort_keys, default_flow_style=None if compact else False)


class _Dumper(yaml.SafeDumper):
    def represent_str(self, data: str) -> yaml.ScalarNode:
        return self.represent_scalar("tag:yaml.org,2002:str", data, style="'" if data in BOOLEANS or _is_number(data) else None)

    def check_simple_key(self) -> bool:
        # PyYAML measures a key before it escapes it.
        return bool(super().check_simple_key()) and len(ascii(getattr(self.event, "value", ""))) <= MAX_KEY


_Dumper.add_representer(str, _Dumper.represent_str)


def _is_number(text: str) -> bool:
    """Tell whether Go reads a plain scalar as a number. One that does not fit into 64 bits stays a string."""
    digits = text.replace("_", "")
    if text.startswith("."):
        return bool(FRACTION.fullmatch(text)) and math.isfinite(float(digits))
    if text.startswith("_"):
        return False
    if INTEGER.fullmatch(digits):
        return -(2**63) <= int(digits, 0) < (2**63 if digits[0] == "+" else 2**64)
    if binary := SIGNED_BINARY.fullmatch(digits):
        return -(2**63) <= int(binary[1], 2) < 2**63
    return bool(DECIMAL.fullmatch(digits)) and math.isfinite(float(digits))
