"""The two ends of a call to one of the formula's functions, for tests that stand in for the other end."""

import functools

import salt.payload

TEXTS = ("k8s_adoption.proxy_server", "k8s_api.test_pod_error", "k8s_operation.restart_apiserver", "k8s_node.connect")


def run(modules, function, *arguments, view=None, **keywords):
    """Call an offered function, such as ``k8s_api.listed``, through Salt's loader as the master does. Return its result."""
    module, _, name = function.partition(".")
    return modules[f"{module}.run"](name, {"args": arguments, "kwargs": keywords}, *([view] if view else []))["value"]


def opened(function, arguments, keywords):
    """Return name, arguments and keywords of the function that a job is for."""
    if not function.endswith(".run"):
        return function, arguments, keywords
    name, options, *_ = arguments
    salt.payload.dumps(options)  # the call would not leave a real master
    return f"{function.removesuffix('run')}{name}", options["args"], {**keywords, **options["kwargs"]}


def wrapped(function, response):
    """Return a response as a minion sends it. None stands for an error, and so does a text unless the function returns one."""
    is_error = isinstance(response, str) and (function not in TEXTS or response.startswith("ERROR: "))
    return response if is_error or response is None else {"value": response}


def serving(call):
    """Decorate a fake of ``Transport.call``, so that it sees each offered function by its name, and returns plain results."""

    @functools.wraps(call)
    def serve(self, minions, function, *arguments, **keywords):
        name, arguments, keywords = opened(function, arguments, keywords)
        responses = call(self, minions, name, *arguments, **keywords)
        return responses if name == function else {minion: wrapped(name, own) for minion, own in responses.items()}

    return serve
