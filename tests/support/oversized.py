"""YAML beyond the limits of a pillar, for tests and the benchmark. Each is the value of a key at the top level."""


def aliases(levels, form="[{}]"):
    lines = [f"  a{level}: &a{level} " + form.format(", ".join([f"*a{level - 1}"] * 10)) for level in range(1, levels + 1)]
    return "\n".join(["", "  a0: &a0 {x: s3cret}", *lines, ""])


# name: (function that returns the text, words of the refusal)
CASES = {
    "seven levels of aliases": (lambda: aliases(7), "250,000 values"),
    "nine levels of aliases": (lambda: aliases(9), "250,000 values"),
    "merge keys": (lambda: aliases(9, "{{<<: [{}]}}"), "250,000 values"),
    "aliases of a long text": (lambda: f"\n  a: &a {'x' * 2**20}\n  b: [{'*a, ' * 1000}]\n", "32 MiB"),
    "alias to itself": (lambda: " &a {a: *a}\n", "refers to itself"),
    "merge of itself": (lambda: " &a {<<: *a}\n", "refers to itself"),
    "chain of aliases": (
        lambda: "\n  a0: &a0 []\n" + "".join(f"  a{n + 1}: &a{n + 1} [*a{n}]\n" for n in range(200)),
        "100 levels",
    ),
    "100,000 levels of lists": (lambda: f" {'[' * 100_000}{']' * 100_000}\n", "100 levels"),
    "100,000 levels of dictionaries": (lambda: f" {'{a: ' * 100_000}{'}' * 100_000}\n", "100 levels"),
    "100,000 levels of dashes": (lambda: f"\n  {'- ' * 100_000}a\n", "100 levels"),
    "a million keys": (lambda: "\n" + "".join(f"  k{n}: 1\n" for n in range(1_000_000)), "250,000 values"),
    "a million items with Jinja": (
        lambda: "\n  {% set a = 1 %}\n" + "  - {{ a }}\n" * 10 + "  - item\n" * 10**6,
        "250,000 values",
    ),
    "64 MiB of text": (lambda: "\n  text: |\n" + f"    {'x' * 59}\n" * 2**20, "32 MiB"),
}
