#!/usr/bin/env bash
# Calls the service of demo.yaml from outside of the cluster, with the roots and the token that the Job demo-publish has written.
#
#   demo.sh             at the address of its node
#   demo.sh HOST:PORT   at another address, for example of a load balancer
#
# Needs kubectl, certus and curl. It only reads from Kubernetes, and writes to a temporary directory only. PORT is a free port of
# this machine, by default 9080.
set -euo pipefail
umask 077

port=${PORT:-9080}
dir=$(mktemp -d)
agent=
stop() {
    if [ -n "$agent" ] && kill "$agent"; then
        wait "$agent" || true
    fi
    rm -rf "$dir"
}
trap stop EXIT

kubectl get configmap demo-trust --output='jsonpath={.data.ca\.crt}' >"$dir/ca.crt"
kubectl get secret demo-token --output='jsonpath={.data.token}' | base64 --decode >"$dir/token"
address=${1:-}
if [ -z "$address" ]; then
    node=$(kubectl get pods --selector=app=demo --output='jsonpath={.items[0].status.hostIP}')
    [[ $node != *:* ]] || node="[$node]"
    address=$node:$(kubectl get service demo --output='jsonpath={.spec.ports[0].nodePort}')
fi

# The certificate has the name of the service, wherever that is reached.
cat >"$dir/certus.yaml" <<END
peers:
  - id: by-name
    transport: h2
    address: "$address"
    server_name: demo
    listen: 127.0.0.1:$port
    bearer_file: $dir/token
    tls: {ca: $dir/ca.crt, strict: true}
END
certus agent start --config "$dir/certus.yaml" --data-dir "$dir/agent" >"$dir/log" 2>&1 &
agent=$!
curl --silent --fail --noproxy '*' --retry 10 --retry-connrefused "http://127.0.0.1:$port/" || {
    cat "$dir/log" >&2
    exit 1
}
