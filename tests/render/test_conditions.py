"""In the master and the model, a condition is an ``if``, and a chained comparison is a range."""

import ast

from tests.support import ROOT

PATHS = [path for package in ("master", "model") for path in (ROOT / "_utils/k8s_core" / package).rglob("*.py")]


def is_condition(node):
    if isinstance(node, ast.Compare | ast.BoolOp) or isinstance(getattr(node, "op", None), ast.Not):
        return True
    return ast.unparse(node).rpartition(".")[2].startswith(("is_", "has_", "bool(", "any(", "all("))


def is_sequence(node):
    return isinstance(node, ast.List | ast.Tuple | ast.JoinedStr) or isinstance(getattr(node, "value", None), str)


def is_puzzle(node):
    if isinstance(node, ast.Compare) and len(node.ops) > 1:
        return not all(isinstance(operator, ast.Lt | ast.LtE) for operator in node.ops)
    return isinstance(node, ast.BinOp) and isinstance(node.op, ast.Mult) and is_sequence(node.left) and is_condition(node.right)


def puzzles(source):
    return [ast.unparse(node) for node in ast.walk(ast.parse(source)) if is_puzzle(node)]


def test_puzzles_are_detected():
    assert len(puzzles('"s" * (count != 1); [name] * run.is_new; a == b != c; 0 <= age < 9; "-" * width')) == 3


def test_no_puzzles():
    assert [(path.name, puzzle) for path in PATHS for puzzle in puzzles(path.read_text())] == []
