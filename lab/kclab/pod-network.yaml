# For tests that need a pod network other than the formula's. It gives each node a bridge, and a route to every other node's pods.
apiVersion: v1
kind: ServiceAccount
metadata: {name: pod-network, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: pod-network}
rules: [{apiGroups: [""], resources: [nodes], verbs: [list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: pod-network}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: pod-network}
subjects: [{kind: ServiceAccount, name: pod-network, namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pod-network, namespace: kube-system}
spec:
  selector: {matchLabels: {app: pod-network}}
  template:
    metadata: {labels: {app: pod-network}}
    spec:
      serviceAccountName: pod-network
      hostNetwork: true
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers:
        - name: routes
          image: lab.local/busybox:1
          securityContext: {capabilities: {add: [NET_ADMIN]}}
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: programs, mountPath: /programs, readOnly: true}, {name: cni, mountPath: /cni}]
          command:
            - sh
            - -c
            - |
              fields='{.metadata.name} {.spec.podCIDR} {.status.addresses[?(@.type=="InternalIP")].address}{"\n"}'
              trap exit TERM
              while sleep 1; do
                /programs/kubectl get nodes --watch -o "jsonpath=$fields" | while read name range address _; do
                  if [ -z "$address" ]; then
                    continue
                  elif [ "$name" != "$NODE" ]; then
                    ip route replace "$range" via "$address"
                  elif ! grep -qsF "$range" /cni/10-pods.conflist; then
                    case $range in *:*) default=::/0 ;; *) default=0.0.0.0/0 ;; esac
                    echo '{"cniVersion": "1.0.0", "name": "pods", "plugins": [
                      {"type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": true, "hairpinMode": true, "ipam":
                        {"type": "host-local", "ranges": [[{"subnet": "'$range'"}]], "routes": [{"dst": "'$default'"}]}},
                      {"type": "portmap", "capabilities": {"portMappings": true}}]}' >/cni/new
                    mv /cni/new /cni/10-pods.conflist
                  fi
                done
              done & wait
      volumes:
        - {name: programs, hostPath: {path: /usr/lib/kubernetes}}
        - {name: cni, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
