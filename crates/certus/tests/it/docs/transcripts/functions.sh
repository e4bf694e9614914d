# shellcheck shell=bash
# The functions that a page can call in its hidden steps.

# eventually COMMAND…: repeats a command until it succeeds.
eventually() {
    local limit=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < limit)) || { "$@"; return; }
        sleep 0.05
    done
}

# ready DIR: waits until the node with this data directory is ready.
ready() {
    eventually curl -fsS --unix-socket "$1/admin.sock" http://node/ready || { cat "$1.log"; false; }
}

# start DIR COMMAND…: starts a node, with its log in DIR.log.
start() {
    "${@:2}" --data-dir "$1" >"$1.log" 2>&1 &
    disown
    ready "$1"
}

# stop DIR: stops the node with this data directory, if it runs.
stop() {
    local pattern="certus .*--data-dir (\S*/)?${1##*/}( |$)"
    pkill -f "$pattern" || true
    while pgrep -f "$pattern" >/dev/null; do sleep 0.05; done
}

# cluster [OPTION…]: creates the cluster prod, and starts its manager m1.
cluster() {
    certus cluster init --name prod --id m1 --data-dir ~/m1 --listen 10.0.0.1:7443 --advertise m1.internal:7443 \
        --no-start "$@" && start ~/m1 certus manager start && settled m1
}

# manager ID: joins one of the managers m2 to m5.
manager() {
    certus token create --role manager --id "$1" >~/"$1.token" &&
        start ~/"$1" certus manager join --manager m1.internal:7443 --token-file ~/"$1.token" \
            --listen "10.0.0.${1#m}:7443" --advertise "$1.internal:7443" && settled "$1"
}

# settled ID: waits until a new manager has shared its key, so that later entries of the audit log have fixed numbers.
settled() {
    [ -e ~/"$1"/manager/issuer-key.uri ] || eventually has_shared "$1"
}

has_shared() {
    certus cluster audit --all --json | grep -A 1 issuer_key_shared | grep -q "/manager/$1\""
}

# worker ID [TOKEN OPTION…]: joins a worker, with the configuration ID.yaml if there is one.
worker() {
    local config=()
    [ ! -e ~/"$1.yaml" ] || config=(--config ~/"$1.yaml")
    certus token create --role worker --id "$@" >~/"$1.token" &&
        start ~/"$1" certus worker start --manager m1.internal:7443 --token-file ~/"$1.token" --id "$1" "${config[@]}"
}

# web PORT: starts an HTTP server that answers "hello".
web() {
    mkdir -p /run/site && echo hello >/run/site/index.html
    python3 -m http.server "$1" --bind 127.0.0.1 --directory /run/site >/dev/null 2>&1 &
    disown
    eventually curl -fsS "http://127.0.0.1:$1"
}

# The user ann may do everything here.
sudo() {
    [ "$1" != -u ] || shift 2
    env "$@"
}
