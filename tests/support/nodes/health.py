"""Reads what ``k8s_health.status`` says of a controller."""


def services(lines):
    """Return the names of the lines about services, which leaves out those about scheduled tasks."""
    return [name for name in lines if not name.startswith("last ")]
