"""What the audit policy records, judged as kube-apiserver does (k8s.io/apiserver, pkg/audit/policy/checker.go)."""

import pytest

LEADER = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
HEARTBEAT = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/worker-1"
POD = "/api/v1/namespaces/default/pods/web"
VERBS = {"POST": "create", "GET": "get", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
PLUGIN = ("system:serviceaccount:kube-system:plugin", ["system:serviceaccounts", "system:serviceaccounts:kube-system"])
KUBELET = ("system:node:worker-1", ["system:nodes"])
SOMEBODY = ("jane", ["system:authenticated"])


def request(method, path):
    """Return what the API server takes a request for (pkg/endpoints/request/requestinfo.go)."""
    parts = path.strip("/").split("/")
    if parts[0] not in ("api", "apis") or len(parts) < (3 if parts[0] == "api" else 4):
        return {"verb": method.lower(), "path": path}
    group, rest = ("", parts[2:]) if parts[0] == "api" else (parts[1], parts[3:])
    namespace = ""
    if rest[0] == "namespaces" and len(rest) > 1:
        namespace, rest = rest[1], rest[2:] or rest
    name, verb = (rest[1:2] or [""])[0], VERBS[method]
    resource = "/".join([rest[0], *rest[2:3]])
    return {"verb": "list" if verb == "get" and not name else verb, "group": group, "namespace": namespace, "resource": resource}


def matches(rule, asked, user, groups):
    if rule.get("users") and user not in rule["users"] or rule.get("userGroups") and not {*groups} & {*rule["userGroups"]}:
        return False
    if rule.get("verbs") and asked["verb"] not in rule["verbs"]:
        return False
    if rule.get("namespaces") or rule.get("resources"):
        if "resource" not in asked or rule.get("namespaces") and asked["namespace"] not in rule["namespaces"]:
            return False
        return not rule.get("resources") or any(covers(row, asked) for row in rule["resources"])
    urls = rule.get("nonResourceURLs")
    if urls:
        path = asked.get("path")
        return path is not None and any(url in ("*", path) or url[-1] == "*" and path.startswith(url.rstrip("*")) for url in urls)
    return True


def covers(row, asked):
    assert "resourceNames" not in row, "not ported"
    resource, _, sub = asked["resource"].partition("/")
    own = {"*", asked["resource"], f"{resource}/*", *([f"*/{sub}"] if sub else [])}
    return row.get("group", "") in (asked["group"], "*") and (not row.get("resources") or bool(own & {*row["resources"]}))


@pytest.mark.parametrize(
    ("who", "method", "path", "level"),
    [
        *(  # by WebSocket these are GET; a plugin with rights on nodes/proxy runs commands in any pod
            (who, method, path, "Metadata")
            for who in (PLUGIN, KUBELET, SOMEBODY)
            for method in ("GET", "POST")
            for path in (
                *(f"{POD}/{sub}" for sub in ("exec", "attach", "portforward", "proxy", "proxy/admin")),
                "/api/v1/nodes/worker-1/proxy/exec/default/web/main",
                "/api/v1/namespaces/default/services/web/proxy",
            )
        ),
        (PLUGIN, "PATCH", f"{POD}/ephemeralcontainers", "Metadata"),
        (PLUGIN, "GET", "/api/v1/namespaces/default/secrets/db", "Metadata"),
        (KUBELET, "POST", "/api/v1/namespaces/default/serviceaccounts/default/token", "Metadata"),
        (SOMEBODY, "GET", "/version", "Metadata"),
        *((who, "PUT", LEADER, "Metadata") for who in (PLUGIN, KUBELET, SOMEBODY)),
        *((who, "DELETE", HEARTBEAT, "Metadata") for who in (PLUGIN, SOMEBODY)),
        (SOMEBODY, "POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", "Request"),
        # What would fill the log within hours.
        (("system:kube-controller-manager", []), "PUT", LEADER, "None"),
        (KUBELET, "PUT", HEARTBEAT, "None"),
        (PLUGIN, "PUT", "/apis/coordination.k8s.io/v1/namespaces/ingress/leases/ingress", "None"),
        (PLUGIN, "GET", LEADER, "None"),
        (KUBELET, "GET", POD, "None"),
        (PLUGIN, "GET", "/api/v1/pods", "None"),
        (SOMEBODY, "GET", "/readyz/etcd", "None"),
        (KUBELET, "POST", "/api/v1/namespaces/default/events", "None"),
    ],
)
def test_the_audit_log_has_who_does_what(defaults, who, method, path, level):
    policy = defaults["apiserver"]["files"]["audit-policy.yaml"]["yaml"]
    asked = request(method, path)
    assert next(rule["level"] for rule in policy["rules"] if matches(rule, asked, *who)) == level
