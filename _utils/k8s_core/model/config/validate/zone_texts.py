"""
This module finds what CoreDNS would refuse or misread in the ``text`` of a zone.

It judges how the text is divided into plugins. The options of each plugin are left to the test pod, which runs the real program.
"""

import re
from collections.abc import Iterator

from k8s_core.model.config.grammar.dns_values import NAME, is_within
from k8s_core.model.formats import corefile
from k8s_core.model.formats.corefile import Directive
from k8s_core.model.util import messages

# The plugins of the default image, from its plugin.cfg. The first ones pass an ordinary query on, or never see it.
PASSING = (
    *("autopath", "bind", "bufsize", "cache", "cancel", "debug", "dns64", "dnssec", "dnstap", "errors", "geoip", "grpc_server"),
    *("header", "health", "https", "https3", "loadbalance", "log", "loop", "metadata", "minimal", "multisocket", "nsid", "on"),
    *("pprof", "prometheus", "proxyproto", "quic", "ready", "reload", "rewrite", "root", "shed", "sign", "timeouts", "tls"),
    *("trace", "transfer", "tsig", "view"),
)
ANSWERING = (
    *("acl", "any", "auto", "azure", "chaos", "clouddns", "erratic", "etcd", "file", "forward", "grpc", "hosts", "k8s_external"),
    *("kubernetes", "local", "nomad", "route53", "secondary", "template", "whoami"),
)
PLUGINS = (*PASSING, *ANSWERING, "import")  # the last is the parser's own
ALSO_ARGUMENTS = ("any", "auto", "local", "nsid", "on")  # as in `template IN any`, or `rewrite edns0 local`
FORWARDING = ("forward", "grpc")
READ_THE_LINE = ("except", "failover", "force_tcp", "health_check", "next", "prefer_udp", "tls")  # options of those
SERVER = re.compile(r"[0-9.]*[0-9](:[0-9]+)?|[^/]*:[^/]*:[^/]*|\w+://.*|/.*")  # an address, a URL or a file, but no range
KEEP_LINES = "Write `text: |`, or YAML joins the lines."


def error(zone: str, text: str, is_default_image: bool) -> str:
    """Return the first error in the text of a zone; "" if it has none. Another image may have more plugins."""
    directives = corefile.directives(text)
    for directive in directives:
        for message in _of_directive(zone, directive, is_default_image):
            return message
    if all(directive.name in PASSING for directive in directives):
        return "has no plugin that answers, so each query would get SERVFAIL. Add one, such as `forward . ADDRESS`."
    answering = [directive for directive in directives if directive.name not in PASSING]
    if all(_misses(zone, directive) for directive in answering) and all(own.name != "rewrite" for own in directives):
        name, origin = answering[0].name, answering[0].arguments[0]
        return f"forwards only {origin}, which is outside of this zone, so each query would fail. Write `{name} . ADDRESS`."
    return ""


def _misses(zone: str, directive: Directive) -> bool:
    """Tell whether a directive forwards only a domain that shares no name with the zone."""
    if directive.name not in FORWARDING or not re.fullmatch(NAME, origin := directive.arguments[0]):
        return False
    return not (is_within(zone, origin) or is_within(origin, zone))


def _of_directive(zone: str, directive: Directive, is_default_image: bool) -> Iterator[str]:
    name, arguments = directive.name, directive.arguments
    if _is_whole_block(zone, directive):
        yield "is a whole block of a Corefile. Write only what stands between its braces."
    if name not in PLUGINS and is_default_image and not name.startswith(("{$", "{%")):
        yield f"CoreDNS has no plugin {name}{messages.hint(name, PLUGINS)}."
    for word in arguments:
        if word in PLUGINS and word not in (*ALSO_ARGUMENTS, zone):
            yield f"has {name} and {word} on one line, so CoreDNS takes {word} for an argument. {KEEP_LINES}"
    if directive.is_one_line and not _fits_on_one_line(directive):
        yield f"has the braces of {name} on one line, but each option and the last brace need their own. {KEEP_LINES}"
    if name in FORWARDING and (len(arguments) < 2 or SERVER.fullmatch(arguments[0])):
        yield f"{name} takes the names to forward first, and then the servers. For the whole zone, write `{name} . ADDRESS`."


def _fits_on_one_line(directive: Directive) -> bool:
    """Tell whether each option takes just one value. Most read to the end of their line, and so take the closing brace, too."""
    names = {token.text for token in directive.options[::2]}
    if len(directive.options) % 2:
        return False
    if directive.name in FORWARDING:
        return names.isdisjoint(READ_THE_LINE)
    return names <= ({"rcode"} if directive.name == "template" else set())


def _is_whole_block(zone: str, directive: Directive) -> bool:
    """Tell whether a directive is the head of a block, such as ``example.com:53``. A zone may have a plugin's name."""
    first = directive.options[0].text if directive.options else ""
    if directive.name in PLUGINS:
        return directive.name == zone and not directive.arguments and first in (*FORWARDING, "errors", "cache", "log", "hosts")
    return bool(directive.options) and (first in PLUGINS or not re.fullmatch(r"\w+", directive.name))


def is_forwarded(zone: str, text: str) -> bool:
    """Tell whether the text of a zone sends the queries for its own domain to other servers."""
    origins = [own.arguments[0] for own in corefile.directives(text) if own.name in FORWARDING and own.arguments]
    return any(origin == "." or is_within(zone, origin) for origin in origins)
