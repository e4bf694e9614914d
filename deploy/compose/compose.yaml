# A manager, and two workers that put mutual TLS between a client and a web server. The first start is in docs/recipes.md.
name: certus

x-certus: &certus
  image: localhost/certus:0.2.0
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  ulimits: {memlock: -1}  # keys are not swapped
  stop_grace_period: 30s

services:
  manager:
    <<: *certus
    command: manager start
    environment:
      MALLOC_ARENA_MAX: "1"  # glibc reuses freed memory in all threads
    volumes: ["manager:/var/lib/certus"]
    healthcheck:
      test: [CMD, certus, cluster, status]
      interval: 10s

  web:
    image: python:3-alpine
    command: python3 -m http.server 8080 --bind 127.0.0.1 --directory /srv
    init: true
    restart: unless-stopped

  web-1:
    <<: *certus
    command: worker start --manager manager:7443 --id web-1 --config /etc/certus/web-1.yaml
    network_mode: service:web
    environment:
      CERTUS_TOKEN: ${WEB_1_TOKEN:-}
    volumes: ["web-1:/var/lib/certus", "./web-1.yaml:/etc/certus/web-1.yaml:ro"]

  web-2:
    <<: *certus
    command: worker start --manager manager:7443 --id web-2 --config /etc/certus/web-2.yaml
    environment:
      CERTUS_TOKEN: ${WEB_2_TOKEN:-}
    volumes: ["web-2:/var/lib/certus", "./web-2.yaml:/etc/certus/web-2.yaml:ro"]

  client:
    image: curlimages/curl
    command: curl --silent --show-error --retry 5 --retry-all-errors http://127.0.0.1:9080
    network_mode: service:web-2
    profiles: [client]

volumes:
  manager:
  web-1:
  web-2:
